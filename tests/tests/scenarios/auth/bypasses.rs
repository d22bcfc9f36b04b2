//! Two ways around the permissions that etcd has had, tried through gRPC, JSON and WebSockets.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::{Buf, BufMut, Bytes};
use kvorum_client::{Access, Permission};
use kvorum_proto::api::authpb::permission::Type;
use kvorum_tests::{Cluster, eventually};
use kvorum_tls::{KeyPair, Purpose};
use prost::encoding::{bytes as bytes_field, uint64};
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tonic::Status;
use tonic::client::Grpc;
use tonic::codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};

use super::client::{User, denied, enable, members};
use crate::gateway::http::{authority, send};
use crate::gateway::websockets;
use crate::tls::files::Files;
use crate::tls::member::{Place, client};

/// The values of the key `a`, which `ada` may read, and of the key `b`, which she may not.
const OWN: &str = "her-own-value";
const SECRET: &str = "not-her-value";
const DENIED: &str = "etcdserver: permission denied";

#[derive(Clone, Copy, Debug)]
enum Transport {
    Grpc,
    Json,
    WebSocket,
}

/// A request in both encodings. It is encoded here, because generated code leaves out a field of zero length.
struct Request {
    method: &'static str,
    path: &'static str,
    protobuf: Vec<u8>,
    json: Value,
}

/// Sends and receives gRPC messages as they are encoded.
struct Verbatim;

impl Codec for Verbatim {
    type Encode = Vec<u8>;
    type Decode = Bytes;
    type Encoder = Verbatim;
    type Decoder = Verbatim;

    fn encoder(&mut self) -> Verbatim {
        Verbatim
    }

    fn decoder(&mut self) -> Verbatim {
        Verbatim
    }
}

impl Encoder for Verbatim {
    type Item = Vec<u8>;
    type Error = Status;

    fn encode(&mut self, message: Vec<u8>, into: &mut EncodeBuf<'_>) -> Result<(), Status> {
        into.put_slice(&message);
        Ok(())
    }
}

impl Decoder for Verbatim {
    type Item = Bytes;
    type Error = Status;

    fn decode(&mut self, from: &mut DecodeBuf<'_>) -> Result<Option<Bytes>, Status> {
        Ok(Some(from.copy_to_bytes(from.remaining())))
    }
}

fn field(number: u32, content: impl AsRef<[u8]>) -> Vec<u8> {
    let mut encoded = Vec::new();
    bytes_field::encode(number, &content.as_ref().to_vec(), &mut encoded);
    encoded
}

fn integer(number: u32, value: u64) -> Vec<u8> {
    let mut encoded = Vec::new();
    uint64::encode(number, &value, &mut encoded);
    encoded
}

/// True if a response has this value, as it is or in base64.
fn shows(response: &str, value: &str) -> bool {
    response.contains(value) || response.contains(&STANDARD.encode(value))
}

/// Every kind of request that has a range, from the key `a` to `end`. Each returns the values that it reaches.
fn requests_up_to(end: &str) -> [Request; 6] {
    let range = [field(1, "a"), field(2, end)].concat();
    let delete = [range.clone(), integer(3, 1)].concat();
    // The comparison of values holds only if the range has no other key.
    let compare = [integer(2, 3), field(3, "a"), field(7, OWN), field(64, end)].concat();
    let [key, end, own] = ["a", end, OWN].map(|text| STANDARD.encode(text));
    let range_json = json!({"key": key, "range_end": end});
    let delete_json = json!({"key": key, "range_end": end, "prev_kv": true});
    let txn = |protobuf, json| Request { method: "KV/Txn", path: "kv/txn", protobuf, json };
    [
        txn(field(2, field(1, &range)), json!({"success": [{"request_range": range_json}]})),
        txn(
            [field(1, compare), field(2, field(1, field(1, "a")))].concat(),
            json!({
                "compare": [{"target": "VALUE", "key": key, "value": own, "range_end": end}],
                "success": [{"request_range": {"key": key}}],
            }),
        ),
        txn(
            field(2, field(4, field(2, field(3, &delete)))),
            json!({"success": [{"request_txn": {"success": [{"request_delete_range": delete_json}]}}]}),
        ),
        Request {
            method: "Watch/Watch",
            path: "watch",
            protobuf: field(1, [range.clone(), integer(3, 1)].concat()),
            json: json!({"create_request": {"key": key, "range_end": end, "start_revision": 1}}),
        },
        Request { method: "KV/Range", path: "kv/range", protobuf: range, json: range_json },
        Request {
            method: "KV/DeleteRange",
            path: "kv/deleterange",
            protobuf: delete,
            json: delete_json,
        },
    ]
}

/// Lets the role `app` read and write the key `a`, with a `range_end` of zero length.
fn grant() -> Request {
    let permission = [integer(1, 2), field(2, "a"), field(3, "")].concat();
    Request {
        method: "Auth/RoleGrantPermission",
        path: "auth/role/grant",
        protobuf: [field(1, "app"), field(2, permission)].concat(),
        json: json!({"name": "app", "perm": {"permType": "READWRITE", "key": "YQ==", "range_end": ""}}),
    }
}

/// Sends a request, and returns its response or its error. A watch is read until it shows [`OWN`] or is denied.
async fn ask(cluster: &Cluster, transport: Transport, user: &User, request: &Request) -> String {
    let is_watch = request.path == "watch";
    let is_complete =
        |text: &str| !text.is_empty() && (!is_watch || shows(text, OWN) || text.contains(DENIED));
    let path = format!("/v3/{}", request.path);
    let body = request.json.to_string();
    let header = format!("authorization: {}\r\n", user.token.as_ref().unwrap());
    let mut text = String::new();
    match transport {
        Transport::Grpc => {
            let mut grpc = Grpc::new(user.endpoint.channel());
            grpc.ready().await.unwrap();
            let method = format!("/etcdserverpb.{}", request.method).parse().unwrap();
            let message = user.request(request.protobuf.clone());
            let mut responses = match grpc.server_streaming(message, method, Verbatim).await {
                Ok(responses) => responses.into_inner(),
                Err(status) => return status.message().to_owned(),
            };
            while !is_complete(&text) {
                text += &String::from_utf8_lossy(&responses.message().await.unwrap().unwrap());
            }
        }
        Transport::Json => {
            let mut response =
                send(authority(user.endpoint.url()), "POST", &path, &header, &body).await;
            if !is_watch {
                return response.text().await;
            }
            while !is_complete(&text) {
                text += &response.line().await.unwrap().to_string();
            }
        }
        Transport::WebSocket => {
            let mut socket = websockets::Client::open(cluster, &path, &header);
            text = socket.ask(&body).to_string();
            while !is_complete(&text) {
                text += &socket.ask(r#"{"progress_request": {}}"#).to_string();
            }
        }
    }
    text
}

/// etcd has checked a `range_end` of zero length as a single key, and then read it as a range without an end.
#[tokio::test(flavor = "multi_thread")]
async fn a_range_end_of_zero_length_means_one_key_in_requests_and_in_permissions() {
    for transport in [Transport::Grpc, Transport::Json, Transport::WebSocket] {
        let cluster = members(1).start().await;
        let root = enable(&cluster).await;
        let granted = ask(&cluster, transport, &root, &grant()).await;
        root.grant("app", Type::Readwrite, "c", "\0").await.unwrap();
        let ada = root.sign_in("ada").await.unwrap();
        // The secret is older, so a watch that reaches both keys sends it first.
        root.put("b", SECRET).await.unwrap();
        assert_eq!(ada.get("a").await.expect(&granted), None);
        assert_eq!(ada.get("z").await.unwrap(), None);
        denied(ada.get("b").await);

        for (one_key, no_end) in requests_up_to("").iter().zip(&requests_up_to("\0")) {
            root.put("a", OWN).await.unwrap();
            let refusal = ask(&cluster, transport, &ada, no_end).await;
            assert!(refusal.contains(DENIED), "{transport:?} {}: {refusal}", no_end.json);
            let response = ask(&cluster, transport, &ada, one_key).await;
            let has_own_only = shows(&response, OWN) && !shows(&response, SECRET);
            assert!(has_own_only, "{transport:?} {}: {response}", one_key.json);
            assert_eq!(root.get("b").await.unwrap().as_deref(), Some(SECRET));
        }
    }
}

/// Reads the key `b` through the gateway with a client certificate. Returns the response up to the value or the error.
async fn read_with(files: &Files, place: &Place, certificate: &KeyPair, head: &str) -> String {
    let body = r#"{"key":"Yg=="}"#;
    let stream = TcpStream::connect(("127.0.0.1", place.client.number())).await.unwrap();
    let tls = files.raw_client(Some(certificate.clone()));
    let mut stream = tls.connect("127.0.0.1", stream).await.unwrap();
    let is_websocket = head.starts_with("GET");
    let rest = match is_websocket {
        true => "\r\n".to_owned(),
        false => format!("content-length: {}\r\n\r\n{body}", body.len()),
    };
    stream.write_all(format!("{head}host: a\r\n{rest}").as_bytes()).await.unwrap();
    let mut response = Vec::new();
    if is_websocket {
        while !response.ends_with(b"\r\n\r\n") {
            response.push(stream.read_u8().await.unwrap());
        }
        // One text frame, with a mask of zeros.
        let frame = [0x81, 0x80 | u8::try_from(body.len()).unwrap(), 0, 0, 0, 0];
        stream.write_all(&[&frame, body.as_bytes()].concat()).await.unwrap();
    }
    loop {
        let read_bytes = stream.read_buf(&mut response).await.unwrap();
        let text = String::from_utf8_lossy(&response).into_owned();
        let has_error = text.contains("etcdserver: ") && text.contains('}');
        if read_bytes == 0 || has_error || shows(&text, SECRET) {
            return text;
        }
    }
}

/// etcd's gateway calls its own server with the server's certificate, and was known as the gateway only by the `Accept` header
/// that it passed on. Without that header, a client had the rights of the user in the server's certificate.
#[tokio::test(flavor = "multi_thread")]
async fn a_request_to_the_gateway_never_has_the_user_of_the_servers_certificate() {
    let files = Files::new();
    let server = files.valid("root", Purpose::Both);
    let place = Place::new("one");
    let flags = format!(
        "--cert-file {0}/root.pem --key-file {0}/root.key --trusted-ca-file {0}/ca.pem --client-cert-auth --initial-cluster one={1}",
        files.path("").display(),
        place.peer_url("http")
    );
    let _process = place.start(&files, ["https", "http"], &flags);
    let root = client(vec![place.client_url("https")], Some(files.client(Some(&server))));
    eventually("a leader", async || root.put("b", SECRET).await).await;
    root.role_add("app").await.unwrap();
    root.role_grant_permission("app", Permission::prefix(Access::Read, "a")).await.unwrap();
    for (user, role) in [("root", "root"), ("ada", "app")] {
        root.user_add_without_password(user).await.unwrap();
        root.user_grant_role(user, role).await.unwrap();
    }
    root.auth_enable().await.unwrap();

    let ada = files.valid("ada", Purpose::Client);
    let nameless = files.valid("", Purpose::Client);
    let post = "POST /v3/kv/range HTTP/1.1\r\n";
    let upgrade = "GET /v3/kv/range HTTP/1.1\r\nupgrade: websocket\r\nconnection: upgrade\r\n\
                   sec-websocket-key: dGhlIHNhbXBsZSBub25jZQ==\r\nsec-websocket-version: 13\r\n";
    for start in [post, upgrade] {
        for accept in ["", "accept: \r\n", "accept: */*\r\n"] {
            let head = format!("{start}{accept}");
            // Only a client that has root's certificate itself gets the value.
            assert!(shows(&read_with(&files, &place, &server, &head).await, SECRET), "{head}");
            for (certificate, error) in [(&ada, DENIED), (&nameless, "user name is empty")] {
                let response = read_with(&files, &place, certificate, &head).await;
                assert!(response.contains(error), "{head}: {response}");
            }
        }
    }
}
