import static com.mongodb.client.model.Updates.set;

import com.mongodb.MongoClient;
import com.mongodb.MongoClientURI;
import com.mongodb.ReadConcern;
import com.mongodb.client.MongoCollection;
import com.mongodb.client.MongoDatabase;
import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.util.Arrays;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import org.bson.Document;

/** Runs the requests of three_drivers.py with the Java driver. Usage: java Client URI */
public class Client {
  public static void main(String[] arguments) throws IOException {
    ExecutorService threads = Executors.newCachedThreadPool();
    try (MongoClient client = new MongoClient(new MongoClientURI(arguments[0]))) {
      MongoDatabase database = client.getDatabase("history");
      new BufferedReader(new InputStreamReader(System.in)).lines().forEach(line -> threads.execute(() -> answer(database, line)));
    } finally {
      threads.shutdownNow();
    }
  }

  static void answer(MongoDatabase database, String line) {
    String[] words = line.split(" ");
    Object reply;
    try {
      reply = run(database, words[1], Arrays.stream(words).skip(2).mapToInt(Integer::parseInt).toArray());
    } catch (RuntimeException error) {
      reply = "error " + error.toString().replaceAll("\\s+", " ");
    }
    System.out.println(words[0] + " " + reply);
  }

  static Object run(MongoDatabase database, String verb, int[] numbers) {
    MongoCollection<Document> registers = database.getCollection("registers");
    Document filter = new Document("_id", numbers[0]);
    if (verb.equals("read")) {
      return registers.withReadConcern(ReadConcern.LINEARIZABLE).find(filter).first().get("value");
    }
    if (verb.equals("insert")) {
      database.getCollection("inserts").insertOne(filter);
      return "ok";
    }
    if (verb.equals("swap")) {
      filter.append("value", numbers[1]);
    }
    boolean matched = registers.updateOne(filter, set("value", numbers[numbers.length - 1])).getMatchedCount() == 1;
    return matched && verb.equals("write") ? "ok" : matched;
  }
}
