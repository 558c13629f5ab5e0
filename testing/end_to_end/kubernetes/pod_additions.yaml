replicaCount: 1
terminationGracePeriodSeconds: 5
serviceAccount: {create: true, annotations: {role: backup}}
extraEnvVars: [{name: A, value: "{{ .Release.Name }}"}]
extraEnvVarsCM: "{{ .Release.Name }}-settings"
extraEnvVarsSecret: variables
extraVolumes: [{name: settings, configMap: {name: db-settings}}]
extraVolumeMounts: [{name: settings, mountPath: /settings}]
extraFlags: [--config=/settings/cstore.toml]
topologySpreadConstraints: [{topologyKey: kubernetes.io/hostname, maxSkew: 1, whenUnsatisfiable: DoNotSchedule}]
initContainers:
  - name: first
    args: [init, --data-dir=/volume/unused]
    volumeMounts: [{name: datadir, mountPath: /volume}]
    <<: &container
      image: "cstore:{{ .Chart.AppVersion }}"
      securityContext:
        runAsNonRoot: true
        allowPrivilegeEscalation: false
        capabilities: {drop: [ALL]}
        seccompProfile: {type: RuntimeDefault}
sidecars:
  - name: beside
    args: [shell, --nodb, --eval, "print('beside'); sleep(3600000)"]
    <<: *container
