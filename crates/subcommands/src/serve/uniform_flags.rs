//! The flags that should be equal on all members, because a failover would otherwise change the
//! cluster's behavior. `cstore doctor` compares them.
//!
//! Addresses, paths, roles and resource limits may differ. Of a file, only its presence is reported.

use std::collections::BTreeMap;

use clap::ValueEnum;

use super::options::ServeOptions;

pub(super) fn of(options: &ServeOptions) -> BTreeMap<String, String> {
    let presence = |is_set| if is_set { "set" } else { "not set" }.to_owned();
    let election_timeout = options
        .election_timeout_ms
        .map_or(presence(false), |it| it.to_string());
    let mut flags = vec![
        ("audit-log", presence(options.audit_log.is_some())),
        (
            "change-history-hours",
            options.change_history_hours.to_string(),
        ),
        ("change-history-mib", options.change_history_mib.to_string()),
        ("election-timeout-ms", election_timeout),
        (
            "enable-test-commands",
            presence(options.enable_test_commands),
        ),
        ("heartbeat-ms", options.heartbeat_ms.to_string()),
        ("key-file", presence(options.key_file.is_some())),
        ("leases", presence(options.leases)),
        ("replica-set", options.replica_set.clone()),
        ("tls-mode", name(&options.tls_mode)),
        ("transactions", name(&options.transactions)),
        ("ttl-seconds", options.ttl_seconds.to_string()),
    ];
    if options.backup_to.is_some() {
        flags.extend([
            ("backup-interval", options.backup_interval.to_string()),
            (
                "backup-key-file",
                presence(options.backup_key_file.is_some()),
            ),
            ("backup-retention", options.backup_retention.to_string()),
            (
                "backup-wal-interval",
                options.backup_wal_interval.to_string(),
            ),
        ]);
    }
    let flags = flags.into_iter();
    flags
        .map(|(flag, value)| (format!("--{flag}"), value))
        .collect()
}

fn name(value: &impl ValueEnum) -> String {
    let value = value.to_possible_value().expect("no variant is skipped");
    value.get_name().to_owned()
}
