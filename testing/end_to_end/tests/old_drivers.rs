//! Drivers from before `helloOk` (Java 3.6, older PHP, Perl and C): they open with OP_QUERY, and know a change of the primary by
//! its words alone.

use bson::{Document, doc};
use end_to_end::Cluster;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

const OP_QUERY: i32 = 2004;
const OP_MSG: i32 = 2013;
const HEADER_BYTES: usize = 16;

struct OldDriver(TcpStream);

impl OldDriver {
    async fn connect(address: &str) -> OldDriver {
        let stream = TcpStream::connect(address).await;
        OldDriver(stream.expect("the member listens"))
    }

    async fn ask(&mut self, opcode: i32, before: &[u8], body: &Document) -> Document {
        let mut content = before.to_vec();
        body.to_writer(&mut content).expect("a document");
        let length = i32::try_from(HEADER_BYTES + content.len()).expect("short");
        let header = [length, 1, 0, opcode].map(i32::to_le_bytes).concat();
        let message = [header, content].concat();
        self.0.write_all(&message).await.expect("a connection");
        let mut header = [0; HEADER_BYTES];
        self.0.read_exact(&mut header).await.expect("a reply");
        let length = i32::from_le_bytes(header[..4].try_into().expect("four bytes"));
        let mut reply = vec![0; usize::try_from(length).expect("positive") - HEADER_BYTES];
        self.0.read_exact(&mut reply).await.expect("a whole reply");
        // OP_REPLY has 20 bytes before its document; OP_MSG flags and the kind of the section.
        let start = if opcode == OP_QUERY { 20 } else { 5 };
        Document::from_reader(&reply[start..]).expect("sound BSON")
    }

    async fn query(&mut self, body: &Document) -> Document {
        let before = [
            &[0; 4][..],
            b"admin.$cmd\0",
            &[0; 4],
            &(-1_i32).to_le_bytes(),
        ]
        .concat();
        self.ask(OP_QUERY, &before, body).await
    }

    async fn message(&mut self, body: &Document) -> Document {
        self.ask(OP_MSG, &[0; 5], body).await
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
    let mut driver = OldDriver::connect(cluster.listen(follower)).await;
    let insert = doc! { "insert": "c", "documents": [{ "a": 1 }], "$db": "test" };
    let find = doc! { "find": "c", "$db": "test" };

    let hello = driver.query(&doc! { "isMaster": 1 }).await;
    assert_eq!(hello.get_bool("ismaster").ok(), Some(false));
    assert_eq!(hello.get_str("primary").ok(), Some(cluster.listen(leader)));
    for name in ["buildInfo", "buildinfo"] {
        let version = driver.query(&doc! { name: 1 }).await;
        assert!(version.get_array("versionArray").is_ok(), "{version}");
    }
    let refused = driver.query(&doc! { "count": "c" }).await;
    assert_eq!(error(&refused).0, 352);
    assert_eq!(
        refused.get_str("codeName").ok(),
        Some("UnsupportedOpQueryCommand")
    );
    let reply = driver.message(&insert).await;
    assert_eq!(error(&reply), (10107, "not master"));
    let reply = driver.message(&find).await;
    assert_eq!(error(&reply), (13435, "not master and slaveOk=false"));

    driver.query(&doc! { "isMaster": 1, "helloOk": true }).await;
    let reply = driver.message(&insert).await;
    assert_eq!(error(&reply), (10107, "not primary"));
    let reply = driver.message(&find).await;
    assert_eq!(error(&reply), (13435, "not primary and secondaryOk=false"));
}
