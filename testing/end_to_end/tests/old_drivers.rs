//! Drivers from before `helloOk` (Java 3.6, older PHP, Perl and C): they open with OP_QUERY, and know a change of the primary by
//! its words alone.

use std::io::Write;
use std::net::TcpStream;

use bson::{Document, doc};
use end_to_end::Cluster;
use wire_protocol::frame::{self, HEADER_BYTES, OP_QUERY};

struct OldDriver(TcpStream);

impl OldDriver {
    fn query(&mut self, body: &Document) -> Document {
        let body = body.to_vec().expect("a document");
        // Flags, namespace, documents to skip, documents to return.
        let content = [&[0; 4][..], b"admin.$cmd\0", &[0; 4], &[0xff; 4], &body].concat();
        let mut message = Vec::new();
        frame::write_header(&mut message, HEADER_BYTES + content.len(), 1, 0, OP_QUERY);
        message.extend(content);
        self.0.write_all(&message).expect("a connection");
        frame::read_message(&mut self.0, &mut message).expect("a reply");
        // OP_REPLY has 20 bytes before its document.
        Document::from_reader(&message[HEADER_BYTES + 20..]).expect("sound BSON")
    }

    fn message(&mut self, body: &Document) -> Document {
        let reply = frame::exchange(&mut self.0, &body.to_vec().expect("a document"));
        Document::from_reader(&reply.expect("a reply")[..]).expect("sound BSON")
    }
}

fn error(reply: &Document) -> (i32, &str) {
    (
        reply.get_i32("code").unwrap_or(0),
        reply.get_str("errmsg").unwrap_or_default(),
    )
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn they_read_who_leads_in_the_words_they_know() {
    let cluster = Cluster::start(3).await;
    let leader = cluster.leader().await;
    let follower = (0..3).find(|member| *member != leader).expect("three");
    let mut driver = OldDriver(TcpStream::connect(cluster.listen(follower)).expect("it listens"));
    let insert = doc! { "insert": "c", "documents": [{ "a": 1 }], "$db": "test" };
    let find = doc! { "find": "c", "$db": "test" };

    let hello = driver.query(&doc! { "isMaster": 1 });
    assert_eq!(hello.get_bool("ismaster").ok(), Some(false));
    assert_eq!(hello.get_str("primary").ok(), Some(cluster.listen(leader)));
    for name in ["buildInfo", "buildinfo"] {
        let version = driver.query(&doc! { name: 1 });
        assert!(version.get_array("versionArray").is_ok(), "{version}");
    }
    let refused = driver.query(&doc! { "count": "c" });
    assert_eq!(error(&refused).0, 352);
    assert_eq!(
        refused.get_str("codeName").ok(),
        Some("UnsupportedOpQueryCommand")
    );
    let reply = driver.message(&insert);
    assert_eq!(error(&reply), (10107, "not master"));
    let reply = driver.message(&find);
    assert_eq!(error(&reply), (13435, "not master and slaveOk=false"));

    driver.query(&doc! { "isMaster": 1, "helloOk": true });
    let reply = driver.message(&insert);
    assert_eq!(error(&reply), (10107, "not primary"));
    let reply = driver.message(&find);
    assert_eq!(error(&reply), (13435, "not primary and secondaryOk=false"));
}
