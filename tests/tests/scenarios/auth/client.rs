//! A client with a token, and the users of most tests.

use kvorum_proto::api::authpb::{Permission, permission::Type};
use kvorum_proto::api::etcdserverpb as pb;
use kvorum_proto::api::etcdserverpb::auth_client::AuthClient;
use kvorum_server::Builder;
use kvorum_server::config::AuthOptions;
use kvorum_tests::{Cluster, ClusterBuilder, Endpoint};
use tonic::transport::Channel;
use tonic::{Code, Request, Status};

/// The client of one user at one member.
#[derive(Clone)]
pub struct User {
    pub endpoint: Endpoint,
    pub token: Option<String>,
}

/// Members with cheap passwords.
pub fn members(count: usize) -> ClusterBuilder {
    Cluster::of(count).configure(with_cheap_passwords)
}

pub fn with_cheap_passwords(builder: Builder) -> Builder {
    let mut options = AuthOptions::default();
    options.bcrypt_cost = 4;
    builder.auth_options(options)
}

/// Adds `root`, and `ada`, who may read and write the keys below `app/`. Enables authentication at every member, and returns
/// root's client at member 0.
pub async fn enable(cluster: &Cluster) -> User {
    let nobody = User { endpoint: cluster.endpoint(0), token: None };
    nobody.add_user("root").await.unwrap();
    nobody.grant_role("root", "root").await.unwrap();
    nobody.add_user("ada").await.unwrap();
    nobody.add_role("app").await.unwrap();
    nobody.grant("app", Type::Readwrite, "app/", "app0").await.unwrap();
    nobody.grant_role("ada", "app").await.unwrap();
    nobody.auth().auth_enable(pb::AuthEnableRequest {}).await.unwrap();
    // As in etcd, a member ignores tokens until it has applied the change, so a request there could fail with "user name is
    // empty". The status is a linearizable read, which waits until the member has caught up.
    for endpoint in cluster.endpoints() {
        let status = nobody.at(endpoint).auth().auth_status(pb::AuthStatusRequest {}).await;
        assert!(status.unwrap().into_inner().enabled);
    }
    nobody.sign_in("root").await.unwrap()
}

impl User {
    /// A request with the user's token.
    pub fn request<T>(&self, message: T) -> Request<T> {
        let mut request = Request::new(message);
        if let Some(token) = &self.token {
            request.metadata_mut().insert("token", token.parse().unwrap());
        }
        request
    }

    pub fn auth(&self) -> AuthClient<Channel> {
        AuthClient::new(self.endpoint.channel())
    }

    /// This user at another member.
    pub fn at(&self, endpoint: Endpoint) -> User {
        User { endpoint, token: self.token.clone() }
    }

    /// The client of another user, whose password is the name.
    pub async fn sign_in(&self, name: &str) -> Result<User, Status> {
        self.sign_in_with(name, name).await
    }

    pub async fn sign_in_with(&self, name: &str, password: &str) -> Result<User, Status> {
        let (name, password) = (name.to_owned(), password.to_owned());
        let answer = self.auth().authenticate(pb::AuthenticateRequest { name, password }).await?;
        Ok(User { endpoint: self.endpoint.clone(), token: Some(answer.into_inner().token) })
    }

    /// Adds a user whose password is the name.
    pub async fn add_user(&self, name: &str) -> Result<(), Status> {
        let request = pb::AuthUserAddRequest {
            name: name.to_owned(),
            password: name.to_owned(),
            ..Default::default()
        };
        self.auth().user_add(self.request(request)).await.map(drop)
    }

    pub async fn delete_user(&self, name: &str) -> Result<(), Status> {
        let request = pb::AuthUserDeleteRequest { name: name.to_owned() };
        self.auth().user_delete(self.request(request)).await.map(drop)
    }

    pub async fn change_password(&self, name: &str, password: &str) -> Result<(), Status> {
        let request = pb::AuthUserChangePasswordRequest {
            name: name.to_owned(),
            password: password.to_owned(),
            ..Default::default()
        };
        self.auth().user_change_password(self.request(request)).await.map(drop)
    }

    pub async fn add_role(&self, name: &str) -> Result<(), Status> {
        let request = pb::AuthRoleAddRequest { name: name.to_owned() };
        self.auth().role_add(self.request(request)).await.map(drop)
    }

    pub async fn grant_role(&self, user: &str, role: &str) -> Result<(), Status> {
        let request = pb::AuthUserGrantRoleRequest { user: user.to_owned(), role: role.to_owned() };
        self.auth().user_grant_role(self.request(request)).await.map(drop)
    }

    pub async fn revoke_role(&self, user: &str, role: &str) -> Result<(), Status> {
        let request =
            pb::AuthUserRevokeRoleRequest { name: user.to_owned(), role: role.to_owned() };
        self.auth().user_revoke_role(self.request(request)).await.map(drop)
    }

    pub async fn grant(&self, role: &str, kind: Type, key: &str, end: &str) -> Result<(), Status> {
        let perm = Permission {
            perm_type: kind.into(),
            key: key.as_bytes().to_vec().into(),
            range_end: end.as_bytes().to_vec().into(),
        };
        let request =
            pb::AuthRoleGrantPermissionRequest { name: role.to_owned(), perm: Some(perm) };
        self.auth().role_grant_permission(self.request(request)).await.map(drop)
    }

    pub async fn put(&self, key: &str, value: &str) -> Result<pb::PutResponse, Status> {
        let request = pb::PutRequest {
            key: key.as_bytes().to_vec().into(),
            value: value.as_bytes().to_vec().into(),
            ..Default::default()
        };
        self.endpoint.kv().put(self.request(request)).await.map(tonic::Response::into_inner)
    }

    pub async fn get(&self, key: &str) -> Result<Option<String>, Status> {
        let request =
            pb::RangeRequest { key: key.as_bytes().to_vec().into(), ..Default::default() };
        let found = self.endpoint.kv().range(self.request(request)).await?.into_inner();
        Ok(found.kvs.first().map(|kv| String::from_utf8_lossy(&kv.value).into_owned()))
    }
}

/// Asserts the error of a request.
pub fn refused<T>(answer: Result<T, Status>, code: Code, text: &str) {
    match answer {
        Ok(_) => panic!("expected {text}"),
        Err(status) => assert_eq!((status.code(), status.message()), (code, text)),
    }
}

pub fn denied<T>(answer: Result<T, Status>) {
    refused(answer, Code::PermissionDenied, "etcdserver: permission denied");
}
