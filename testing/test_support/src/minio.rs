//! A MinIO server on a loopback port, for tests of S3 clients.

use std::fs::{self, File};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, WaitOptions, kill_process, waitpid};
use tempfile::TempDir;

const BUCKET: &str = "test-bucket";
const ACCESS_KEY_ID: &str = "test-access-key";
const SECRET_ACCESS_KEY: &str = "test-secret-key";
const START_TIMEOUT: Duration = Duration::from_secs(120);

/// Becomes the server, and leaves a subshell that kills it if standard input closes before a line
/// arrives. That happens when the test process dies without running destructors.
const WATCHDOG: &str = r#"exec 3<&0; (read -r _ <&3 || kill -9 $$) & exec "$@""#;

/// A running server with one empty bucket. Dropping it kills the server and deletes its data.
pub struct Minio {
    program: PathBuf,
    directory: TempDir,
    credentials_file: PathBuf,
    address: String,
    endpoint: String,
    process: Option<Child>,
}

impl Minio {
    /// Starts a server. Reports a skipped test and returns `None` if neither `$MINIO` nor `PATH`
    /// has the program.
    #[must_use]
    pub fn start() -> Option<Minio> {
        Minio::launch(None)
    }

    /// The same with TLS, given a certificate for 127.0.0.1 and its key in one PEM text.
    #[must_use]
    pub fn start_with_tls(certificate_and_key: &str) -> Option<Minio> {
        Minio::launch(Some(certificate_and_key))
    }

    /// `s3://BUCKET/prefix`.
    #[must_use]
    pub fn url(&self, prefix: &str) -> String {
        format!("s3://{BUCKET}/{prefix}")
    }

    /// The `AWS_*` variables that lead a client to this server.
    #[must_use]
    pub fn environment(&self) -> Vec<(&'static str, String)> {
        vec![
            ("AWS_ACCESS_KEY_ID", ACCESS_KEY_ID.to_owned()),
            ("AWS_SECRET_ACCESS_KEY", SECRET_ACCESS_KEY.to_owned()),
            ("AWS_REGION", "us-east-1".to_owned()),
            ("AWS_ENDPOINT_URL", self.endpoint.clone()),
            // These override what a child process would inherit from the developer's shell.
            ("AWS_ENDPOINT_URL_S3", String::new()),
            ("AWS_SESSION_TOKEN", String::new()),
            ("AWS_PROFILE", String::new()),
            ("AWS_CONFIG_FILE", "/dev/null".to_owned()),
            ("AWS_SHARED_CREDENTIALS_FILE", "/dev/null".to_owned()),
        ]
    }

    /// A file with the same settings, in AWS's INI format.
    #[must_use]
    pub fn credentials_file(&self) -> &Path {
        &self.credentials_file
    }

    /// The number of multipart uploads that were neither completed nor aborted.
    #[must_use]
    pub fn unfinished_uploads(&self) -> usize {
        let entries = |path: &Path| fs::read_dir(path).into_iter().flatten().flatten();
        let objects = entries(&self.directory.path().join("data/.minio.sys/multipart"));
        objects.map(|it| entries(&it.path()).count()).sum()
    }

    /// Kills the server, so that connections are refused.
    pub fn kill(&mut self) {
        let Some(mut process) = self.process.take() else {
            return;
        };
        process.kill().ok();
        if let Some(mut watchdog) = process.stdin.take() {
            writeln!(watchdog).ok();
        }
        process.wait().ok();
    }

    /// Starts the server again with the same port and data, and waits until it is ready.
    pub fn restart(&mut self) {
        self.kill();
        let home = self.directory.path();
        let log_path = home.join("log");
        let log = File::create(&log_path).expect("the log is writable");
        let process = Command::new("/bin/sh")
            .args(["-c", WATCHDOG, "sh"])
            .arg(&self.program)
            .args(["server", "--address", &self.address, "--certs-dir"])
            .args([home.join("certs"), home.join("data")])
            .env_clear()
            .env("HOME", home)
            .env("MINIO_ROOT_USER", ACCESS_KEY_ID)
            .env("MINIO_ROOT_PASSWORD", SECRET_ACCESS_KEY)
            .env("MINIO_UPDATE", "off")
            .env("MINIO_BROWSER", "off")
            .stdin(Stdio::piped())
            .stdout(log.try_clone().expect("a second descriptor"))
            .stderr(log)
            .spawn();
        let process = self.process.insert(process.expect("sh starts"));
        let started = Instant::now();
        loop {
            // The server accepts connections earlier, but answers them with an error.
            let log = fs::read_to_string(&log_path).unwrap_or_default();
            if log.contains("\nAPI: http") {
                return;
            }
            let exit = process.try_wait().expect("the process is ours");
            let may_start = exit.is_none() && started.elapsed() < START_TIMEOUT;
            assert!(may_start, "MinIO did not start ({exit:?}):\n{log}");
            std::thread::sleep(Duration::from_millis(20));
        }
    }

    /// Freezes the server: connections are accepted, but never answered.
    pub fn pause(&self) {
        kill_process(self.pid(), Signal::STOP).expect("the process is ours");
        waitpid(Some(self.pid()), WaitOptions::UNTRACED).expect("the process stops");
    }

    /// Ends a [`pause`](Minio::pause).
    pub fn resume(&self) {
        kill_process(self.pid(), Signal::CONT).expect("the process is ours");
    }

    fn pid(&self) -> Pid {
        Pid::from_child(self.process.as_ref().expect("the server is running"))
    }

    fn launch(certificate_and_key: Option<&str>) -> Option<Minio> {
        let Some(program) = find_program() else {
            crate::skip("MinIO is not installed; set MINIO to the path of the program");
            return None;
        };
        let directory = tempfile::tempdir().expect("a temporary directory");
        let home = directory.path();
        // MinIO treats a directory in its drive as a bucket.
        for name in [Path::new("data").join(BUCKET), "certs".into()] {
            fs::create_dir_all(home.join(name)).expect("writable");
        }
        if let Some(pem) = certificate_and_key {
            // MinIO rejects a certificate file that contains a key.
            let (certificate, key) = pem.split_at(pem.rfind("-----BEGIN").expect("a PEM text"));
            fs::write(home.join("certs/public.crt"), certificate).expect("writable");
            fs::write(home.join("certs/private.key"), key).expect("writable");
        }
        let address = loopback_ports::reserve_address();
        let scheme = certificate_and_key.map_or("http", |_| "https");
        let endpoint = format!("{scheme}://{address}");
        let credentials_file = home.join("credentials");
        let credentials = format!(
            "[default]\naws_access_key_id = {ACCESS_KEY_ID}\n\
             aws_secret_access_key = {SECRET_ACCESS_KEY}\n\
             region = us-east-1\nendpoint_url = {endpoint}\n"
        );
        fs::write(&credentials_file, credentials).expect("writable");
        let mut minio = Minio {
            program,
            directory,
            credentials_file,
            address,
            endpoint,
            process: None,
        };
        minio.restart();
        Some(minio)
    }
}

impl Drop for Minio {
    fn drop(&mut self) {
        self.kill();
    }
}

fn find_program() -> Option<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let on_path = std::env::split_paths(&path).map(|directory| directory.join("minio"));
    let named = std::env::var_os("MINIO").map(PathBuf::from);
    named.into_iter().chain(on_path).find(|it| it.is_file())
}
