//! Users and passwords from the command line, on a cluster that asks who wants in.

use std::collections::VecDeque;
use std::io::{Read, Write};
use std::path::Path;
use std::process::{Command, Output, Stdio};
use std::time::Instant;

use end_to_end::{Cluster, PATIENCE, cstore};

/// What is nowhere to be seen.
const SECRETS: [&str; 3] = ["first secret", "second secret", "third secret"];

/// The command line of one user, in the directory of the members' directories.
struct User<'a> {
    cluster: &'a Cluster,
    /// Nobody, if it is empty.
    name: &'a str,
    password: &'a str,
}

impl User<'_> {
    fn directory(&self) -> &Path {
        let parent = self.cluster.data_dir(0).parent();
        parent.expect("members' directories are in one")
    }

    fn write(&self, file: &str, content: &str) {
        std::fs::write(self.directory().join(file), content).expect("written");
    }

    fn command(&self, arguments: &str) -> Command {
        let uri = self.cluster.uri();
        let uri = match self.name {
            "" => uri,
            name => uri.replacen("mongodb://", &format!("mongodb://{name}@"), 1),
        };
        let mut command = Command::new(cstore());
        command.args(arguments.split(' ')).args(["--uri", &uri]);
        command.env("CSTORE_PASSWORD", self.password);
        command.current_dir(self.directory()).stdin(Stdio::null());
        command
    }

    /// Runs `cstore`; nothing that it prints holds a password.
    async fn run(&self, arguments: &str) -> Output {
        let mut command = self.command(arguments);
        let running = tokio::task::spawn_blocking(move || command.output());
        let output = running.await.expect("nothing panics there");
        let output = output.expect("cstore runs");
        for text in [&output.stdout, &output.stderr] {
            let text = String::from_utf8_lossy(text);
            assert!(!SECRETS.iter().any(|it| text.contains(it)), "{text}");
        }
        output
    }

    /// Returns what it prints.
    async fn may(&self, arguments: &str) -> String {
        let output = self.run(arguments).await;
        let errors = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "{arguments}: {errors}");
        String::from_utf8_lossy(&output.stdout).into_owned()
    }

    async fn may_not(&self, arguments: &str, reason: &str) {
        let output = self.run(arguments).await;
        let errors = String::from_utf8_lossy(&output.stderr);
        assert!(!output.status.success(), "{arguments}");
        assert!(errors.contains(reason), "{arguments}: {errors}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn users_do_what_their_roles_allow() {
    let cluster = Cluster::start_with(3, &["--auth"]).await;
    let [first, second, third] = SECRETS;
    let user = |name, password| User {
        cluster: &cluster,
        name,
        password,
    };
    let (anybody, chief) = (user("", ""), user("chief", first));
    anybody.write("first", first);
    anybody
        .may("user add chief --role root --new-password-file first")
        .await;
    anybody
        .may_not("status", "To authenticate, use --uri")
        .await;
    chief.write("second", second);
    chief
        .may("user add clerk --role readWrite@shop --role backup --new-password-file second")
        .await;
    let list = chief.may("user list --json").await;
    let list: serde_json::Value = serde_json::from_str(&list).expect("JSON");
    let role = serde_json::json!({ "role": "readWrite", "db": "shop" });
    assert_eq!(list["users"][1]["roles"][0], role);
    for allowed in ["status", "check", "member transfer-leader"] {
        chief.may(allowed).await;
    }

    let clerk = user("clerk", second);
    clerk.write("orders.json", "{\"_id\": 1}\n{\"_id\": 2}\n");
    clerk.may("import --db shop orders.json").await;
    let reason = "clerk@admin lacks the role readWrite@stock";
    clerk.may_not("import --db stock orders.json", reason).await;
    let export = "export --db shop --collection orders --read-preference secondary";
    assert_eq!(clerk.may(export).await.lines().count(), 2);
    clerk
        .may("bench --db shop --operations 50 --concurrency 4")
        .await;
    clerk.may("backup --out everything").await;
    let reason = "clerk@admin lacks the role clusterMonitor";
    clerk.may_not("member list", reason).await;

    chief.write("third", third);
    chief
        .may("user passwd clerk --new-password-file third")
        .await;
    clerk
        .may_not(export, "authentication failed for clerk@admin")
        .await;
    let clerk = user("clerk", third);
    clerk.may(export).await;
    chief.may("user remove clerk").await;
    clerk
        .may_not(export, "authentication failed for clerk@admin")
        .await;

    let mut restore = Command::new(cstore());
    restore.args(["restore", "--from", "everything", "--data-dir", "restored"]);
    let restored = restore.current_dir(chief.directory()).output();
    let said = String::from_utf8_lossy(&restored.expect("cstore runs").stdout).into_owned();
    assert!(said.contains("users restored: 2"), "{said}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_missing_password_is_asked_for_and_not_shown() {
    let cluster = Cluster::start_with(1, &["--auth"]).await;
    let user = |name| User {
        cluster: &cluster,
        name,
        password: "",
    };
    let [first, second, _] = SECRETS;
    let (new, again) = ("new password for chief@admin: ", "confirm password: ");
    let add = user("").command("user add chief --role root");
    let said = on_terminal(&add, &[(new, first), (again, second)]).await;
    assert!(said.contains("passwords do not match"), "{said}");
    let said = on_terminal(&add, &[(new, first), (again, first)]).await;
    assert!(said.contains("user chief@admin created"), "{said}");
    let status = user("chief").command("status");
    let said = on_terminal(&status, &[("password for chief: ", first)]).await;
    assert!(said.contains("leader"), "{said}");
}

/// Runs a command on a terminal of its own (`script` of util-linux) and answers each question once it stands there.
/// Returns what the terminal showed.
async fn on_terminal(command: &Command, answers: &[(&str, &str)]) -> String {
    let words = std::iter::once(command.get_program()).chain(command.get_args());
    let words = words.map(|word| format!("'{}'", word.to_str().expect("UTF-8")));
    let words: Vec<String> = words.collect();
    let mut script = Command::new("script");
    script.args(["--quiet", "--return", "/dev/null", "--command"]);
    script.arg(format!("tty; exec {}", words.join(" ")));
    script.env_remove("CSTORE_PASSWORD");
    script.stdin(Stdio::piped()).stdout(Stdio::piped());
    let answers = answers.iter().map(|(question, answer)| {
        let (question, answer) = (*question, *answer);
        (question.to_owned(), format!("{answer}\n"))
    });
    let answers: VecDeque<(String, String)> = answers.collect();
    let running = tokio::task::spawn_blocking(move || converse(script, answers));
    let shown = running.await.expect("nothing panics there");
    assert!(!SECRETS.iter().any(|it| shown.contains(it)), "{shown}");
    shown
}

fn converse(mut script: Command, mut answers: VecDeque<(String, String)>) -> String {
    let mut child = script.spawn().expect("util-linux is there");
    let mut keyboard = child.stdin.take().expect("piped");
    let mut screen = child.stdout.take().expect("piped");
    let mut shown = Vec::new();
    let mut byte = [0];
    while screen.read(&mut byte).expect("it can be read") > 0 {
        shown.push(byte[0]);
        let asked = answers.front().map(|(question, _)| question.as_bytes());
        if asked.is_some_and(|question| shown.ends_with(question)) {
            let terminal = String::from_utf8_lossy(&shown);
            wait_until_hidden(terminal.lines().next().expect("its name comes first"));
            let (_, answer) = answers.pop_front().expect("just seen");
            keyboard.write_all(answer.as_bytes()).expect("it is read");
        }
    }
    child.wait().expect("it ends");
    String::from_utf8_lossy(&shown).into_owned()
}

/// Waits until a terminal does not show what is typed: the question stands there a moment before.
fn wait_until_hidden(terminal: &str) {
    let deadline = Instant::now() + PATIENCE;
    loop {
        let settings = Command::new("stty").args(["-a", "-F", terminal]).output();
        let settings = settings.expect("coreutils are there").stdout;
        let settings = String::from_utf8_lossy(&settings);
        if settings.split_whitespace().any(|it| it == "-echo") {
            return;
        }
        assert!(
            Instant::now() < deadline,
            "{terminal} shows what is typed: {settings}"
        );
    }
}
