//! A transaction as JSON, from a client of the gateway.
//!
//! Input: the body of the request.
//!
//! - A transaction that can be read is the same after it has been written as JSON and read again.
//! - It decodes as a gRPC request does, unless it is nested too deeply.

use bytes::Bytes;
use kvorum_proto::txn::TxnRequest;
use kvorum_server::fuzz;
use prost::Message;

/// Runs the target.
pub fn gateway_json(bytes: &[u8]) {
    let Some((first, second)) = fuzz::transaction(bytes) else { return };
    assert_eq!(first, second, "{}", String::from_utf8_lossy(bytes));
    if let Err(error) = TxnRequest::decode(Bytes::clone(&first)) {
        assert!(error.to_string().contains("recursion"), "{error}");
    }
}

/// The initial inputs.
pub fn seeds() -> Vec<Vec<u8>> {
    let bodies = [
        r#"{}"#,
        r#"{"compare":[{"result":"EQUAL","target":"CREATE","key":"Zm9v","createRevision":"2"}],
            "success":[{"requestPut":{"key":"Zm9v","value":"YmFy","lease":-7}}],"failure":[{}]}"#,
        r#"{"success":[{"request_txn":{"success":[{"request_range":{"key":"AA==","range_end":"AA==",
            "sort_order":2,"limit":1.5e1}}]}}],"unknown":{"a":[1,-0.5,true,null,"\ud83d\ude00\n"]}}"#,
    ];
    bodies.iter().map(|body| body.as_bytes().to_vec()).collect()
}
