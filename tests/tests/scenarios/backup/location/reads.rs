//! A bucket that lists and takes objects, and returns none, as without the permission to decrypt.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex};
use std::thread;

use kvorum_tests::{Port, Process, eventually};

use crate::operators::run;

/// As much of S3 as an uploader of small objects needs.
#[derive(Default)]
struct Bucket {
    objects: BTreeMap<String, Vec<u8>>,
    allows_reads: bool,
    /// The number of listings that have shown a full backup.
    listing_count: usize,
}

impl Bucket {
    /// Returns the status with further headers, and the body.
    fn answer(&mut self, head: &[String], body: Vec<u8>) -> (String, Vec<u8>) {
        let [method, target, _] = head[0].split(' ').collect::<Vec<_>>()[..] else { panic!() };
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        let key = path.trim_start_matches("/bucket/");
        let (status, body) = match (method, self.objects.get(key)) {
            ("GET", _) if query.contains("list-type") => ("200 OK", self.list(query).into()),
            ("PUT", _) => {
                self.objects.insert(key.to_owned(), body);
                ("200 OK", Vec::new())
            }
            ("HEAD", Some(object)) => ("200 OK", object.clone()),
            ("HEAD" | "GET", None) => ("404 Not Found", Vec::new()),
            ("GET", Some(object)) if self.allows_reads => return part(object, head),
            _ => ("403 Forbidden", "<Error><Code>AccessDenied</Code></Error>".into()),
        };
        (status.to_owned(), body)
    }

    fn list(&mut self, query: &str) -> String {
        let prefix = query.split('&').find_map(|it| it.strip_prefix("prefix=")).unwrap_or_default();
        let prefix = prefix.replace("%2F", "/");
        let row = |(key, object): (&String, &Vec<u8>)| {
            Some(match key.strip_prefix(&prefix)?.split_once('/') {
                Some((folder, _)) => {
                    format!("<CommonPrefixes><Prefix>{prefix}{folder}/</Prefix></CommonPrefixes>")
                }
                None => format!(
                    "<Contents><Key>{key}</Key><Size>{}</Size><LastModified>2020-01-01T00:00:00Z</LastModified></Contents>",
                    object.len()
                ),
            })
        };
        let rows = String::from_iter(self.objects.iter().filter_map(row).collect::<BTreeSet<_>>());
        self.listing_count += usize::from(rows.contains("/full-"));
        format!("<ListBucketResult>{rows}</ListBucketResult>")
    }
}

fn header<'a>(head: &'a [String], name: &str) -> Option<&'a str> {
    head.iter().find_map(|line| line.strip_prefix(name)?.strip_prefix(": "))
}

fn part(object: &[u8], head: &[String]) -> (String, Vec<u8>) {
    let range = header(head, "range").and_then(|it| it.strip_prefix("bytes=")?.split_once('-'));
    let (first, last) = range.expect("an uploader reads ranges");
    let [first, last] = [first, last].map(|it| it.parse::<usize>().unwrap().min(object.len() - 1));
    let range = format!("Content-Range: bytes {first}-{last}/{}", object.len());
    (format!("206 Partial Content\r\n{range}"), object[first..=last].to_vec())
}

/// Answers the requests of one connection.
fn serve(bucket: &Mutex<Bucket>, mut stream: &TcpStream) -> io::Result<()> {
    stream.set_nodelay(true)?;
    let mut reader = BufReader::new(stream);
    loop {
        let lines = reader.by_ref().lines().map_while(Result::ok);
        let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
        let Some(request) = head.first() else { return Ok(()) };
        let mut body = vec![0; header(&head, "content-length").map_or(0, |it| it.parse().unwrap())];
        reader.read_exact(&mut body)?;
        let (status, body) = bucket.lock().unwrap().answer(&head, body);
        let fixed = "ETag: \"1\"\r\nLast-Modified: Wed, 01 Jan 2020 00:00:00 GMT";
        let head =
            format!("HTTP/1.1 {status}\r\n{fixed}\r\nContent-Length: {}\r\n\r\n", body.len());
        let body = if request.starts_with("HEAD") { &[] } else { &body[..] };
        stream.write_all(&[head.as_bytes(), body].concat())?;
    }
}

/// Returns the URL of the bucket's server.
fn start(bucket: Arc<Mutex<Bucket>>) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            let bucket = bucket.clone();
            thread::spawn(move || serve(&bucket, &stream));
        }
    });
    url
}

#[tokio::test(flavor = "multi_thread")]
async fn nothing_is_called_restorable_until_a_read_of_the_location_has_succeeded() {
    let bucket = Arc::<Mutex<Bucket>>::default();
    let dir = tempfile::tempdir().unwrap();
    let [clients, peers] = [(); 2].map(|()| Port::reserve());
    // No variable and no profile of the user may lead to another server.
    let environment = [
        "env".to_owned(),
        "-i".to_owned(),
        "KVORUM_ALLOW_VOLATILE_DATA=true".to_owned(),
        "AWS_ACCESS_KEY_ID=test".to_owned(),
        "AWS_SECRET_ACCESS_KEY=test".to_owned(),
        format!("AWS_ENDPOINT_URL={}", start(bucket.clone())),
        format!("HOME={}", dir.path().display()),
    ];
    let flags = [
        format!("--data-dir={}", dir.path().join("data").display()),
        format!("--listen-client-urls={}", clients.url()),
        format!("--advertise-client-urls={}", clients.url()),
        format!("--listen-peer-urls={}", peers.url()),
        "--backup-url=s3://bucket/kvorum".to_owned(),
        "--backup-interval=50ms".to_owned(),
    ];
    let _member = Process::start_under(&environment, flags, &dir.path().join("log"));
    // The uploader has taken the result of its first listing by the time of the third.
    eventually("three listings", async || {
        let count = bucket.lock().unwrap().listing_count;
        if count >= 3 { Ok(()) } else { Err(count) }
    })
    .await;
    let status = || run("kvorumctl", &["--endpoints", &clients.url(), "backup", "status"], &[]);
    let (code, said, _) = status();
    assert!(code == 1 && said.contains("restorable  nothing"), "{said}");

    bucket.lock().unwrap().allows_reads = true;
    eventually("a restorable revision", async || match status() {
        (0, said, _) if said.contains("restorable  revision 1") => Ok(()),
        other => Err(other),
    })
    .await;
}
