//! Output of users, roles and permissions in every format. The expected texts were printed by etcdctl 3.7.4.

use kvorum_client::api::authpb;
use kvorum_client::api::etcdserverpb::{
    AuthRoleGetResponse, AuthRoleListResponse, AuthStatusResponse, AuthUserAddResponse,
    AuthUserGetResponse, AuthUserListResponse, ResponseHeader,
};
use kvorum_client::{Access, Permission};
use prost::Message;

use super::Printer;
use crate::failure::{BAD_FEATURE, Failure};

const FIELDS: &str = "\"ClusterID\" : 7\n\"MemberID\" : 8\n\"Revision\" : 9\n\"RaftTerm\" : 2\n";
const JSON: &str = r#""header":{"cluster_id":7,"member_id":8,"revision":9,"raft_term":2}"#;

fn header() -> Option<ResponseHeader> {
    Some(ResponseHeader { cluster_id: 7, member_id: 8, revision: 9, raft_term: 2 })
}

/// Checks the output in every format. `expected` has the texts for simple, fields and json, with `$FIELDS` and `$JSON` in
/// place of the header; an empty text for fields means that they are refused, as tables always are.
fn check(
    answer: &impl Message,
    print: impl Fn(Printer, &mut Vec<u8>) -> Result<(), Failure>,
    expected: [&str; 3],
) {
    let formatted = |format| {
        let mut out = Vec::new();
        print(Printer::new(format, false)?, &mut out)?;
        Ok::<_, Failure>(out)
    };
    let refused = |format: &str| {
        Err(Failure::new(BAD_FEATURE, format!("{format} not supported as output format")))
    };
    for (format, expected) in ["simple", "fields", "json"].into_iter().zip(expected) {
        let expected = expected.replace("$FIELDS", FIELDS).replace("$JSON", JSON);
        if expected.is_empty() {
            assert_eq!(formatted(format), refused(format));
        } else {
            assert_eq!(
                String::from_utf8(formatted(format).unwrap()).unwrap(),
                expected,
                "{format}"
            );
        }
    }
    assert_eq!(formatted("protobuf").unwrap(), answer.encode_to_vec());
    assert_eq!(formatted("table"), refused("table"));
}

#[test]
fn a_change() {
    let answer = AuthUserAddResponse { header: header() };
    check(
        &answer,
        |printer, out| printer.auth_change(out, b"User ada created", answer.header, &answer),
        ["User ada created\n", "$FIELDS", "{$JSON}\n"],
    );
}

#[test]
fn the_status() {
    let answer = AuthStatusResponse { header: header(), enabled: true, auth_revision: 65 };
    check(
        &answer,
        |printer, out| printer.auth_status(out, &answer),
        [
            "Authentication Status: true\nAuthRevision: 65\n",
            "",
            "{$JSON,\"enabled\":true,\"authRevision\":65}\n",
        ],
    );
}

#[test]
fn users() {
    let names = || vec!["a".to_owned(), "b".to_owned()];
    let answer = AuthUserGetResponse { header: header(), roles: names() };
    check(
        &answer,
        |printer, out| printer.user(out, "ada", &answer),
        ["User: ada\nRoles: a b\n", "", "{$JSON,\"roles\":[\"a\",\"b\"]}\n"],
    );
    let answer = AuthUserGetResponse { header: header(), roles: Vec::new() };
    check(
        &answer,
        |printer, out| printer.user(out, "ada", &answer),
        ["User: ada\nRoles:\n", "", "{$JSON}\n"],
    );
    let answer = AuthUserListResponse { header: header(), users: names() };
    check(
        &answer,
        |printer, out| printer.users(out, &answer),
        ["a\nb\n", "", "{$JSON,\"users\":[\"a\",\"b\"]}\n"],
    );
}

#[test]
fn roles() {
    let answer = AuthRoleListResponse { header: header(), roles: vec!["a".into(), "b c".into()] };
    check(
        &answer,
        |printer, out| printer.roles(out, &answer),
        ["a\nb c\n", "$FIELDS\"Roles\" : \"a\" \"b c\"\n", "{$JSON,\"roles\":[\"a\",\"b c\"]}\n"],
    );
    let permissions = [
        Permission::key(Access::Read, "a"),
        Permission::range(Access::Write, "a", "z"),
        Permission::prefix(Access::ReadWrite, "p/"),
        Permission::from_key(Access::Read, "x"),
    ];
    let perm = permissions.map(authpb::Permission::from).to_vec();
    let answer = AuthRoleGetResponse { header: header(), perm };
    let simple = "Role r
KV Read:
\ta
\t[p/, p0) (prefix p/)
\t[x, <open ended>
KV Write:
\t[a, z)
\t[p/, p0) (prefix p/)
";
    let fields = r#"$FIELDS"PermType" :  READ
"Key" : "a"
"RangeEnd" : ""
"PermType" :  WRITE
"Key" : "a"
"RangeEnd" : "z"
"PermType" :  READWRITE
"Key" : "p/"
"RangeEnd" : "p0"
"PermType" :  READ
"Key" : "x"
"RangeEnd" : "\x00"
"#;
    let json = r#"{$JSON,"perm":[{"key":"YQ=="},{"permType":1,"key":"YQ==","range_end":"eg=="},{"permType":2,"key":"cC8=","range_end":"cDA="},{"key":"eA==","range_end":"AA=="}]}
"#;
    check(&answer, |printer, out| printer.role(out, "r", &answer, &[]), [simple, fields, json]);
}

#[test]
fn the_role_root_may_do_everything() {
    let expected = "Role root\nKV Read:\n\t[, <open ended>\nKV Write:\n\t[, <open ended>\n";
    for perm in [Vec::new(), vec![Permission::from_key(Access::ReadWrite, "").into()]] {
        let answer = AuthRoleGetResponse { header: header(), perm };
        let mut out = Vec::new();
        Printer::new("simple", false).unwrap().role(&mut out, "root", &answer, &[]).unwrap();
        assert_eq!(String::from_utf8(out).unwrap(), expected);
    }
}
