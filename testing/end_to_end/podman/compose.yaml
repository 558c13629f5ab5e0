# A one-member replica set, written as it would be for MongoDB's image. scenarios.sh changes only the lines with `image:`.
services:
  db:
    image: mongo:8.0
    command: ["--replSet", "rs0", "--bind_ip_all"]
    healthcheck:
      test: >-
        echo "try { rs.status() } catch (error) { rs.initiate({_id: 'rs0', members: [{_id: 0, host: 'db:27017'}]}) }"
        | mongosh --quiet
      interval: 2s
      timeout: 30s
      retries: 30
    ports:
      - 127.0.0.1:27017:27017
    volumes:
      - data:/data/db
  client:
    image: mongo:8.0
    depends_on:
      db:
        condition: service_healthy
    command:
      - mongosh
      - mongodb://db/shop?replicaSet=rs0
      - --eval
      - "db.items.insertOne({}, {writeConcern: {w: 'majority'}})"
volumes:
  data:
