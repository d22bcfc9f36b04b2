//! Keeps clients from writing to the etcd before it takes over: authentication is enabled, with one user.
//!
//! The password is no secret. Before and after, everybody may write to this etcd, and this keeps away only clients that
//! already know its address. A user that everybody knows lets an interrupted run resume.

use std::fmt;

use kvorum_auth::{AuthState, Change, ROOT, Secret};
use kvorum_client::{Error, EtcdError};
use tonic::Code;

use crate::migration::access::SourceUser;
use crate::migration::live::error::Result;
use crate::migration::live::remote::Remote;
use crate::migration::relay::revision_request;

/// The password of the user `root`, which etcd needs for authentication.
const PASSWORD: &str = "kvorum migrate back";
/// The lowest cost that bcrypt accepts: there is nothing to protect.
const HASH_COST: u32 = 4;

/// Changes an auth state without users so that clients of the etcd that is restored with it cannot write.
pub(super) fn closed(auth_state: &AuthState) -> AuthState {
    let hash = bcrypt::hash_with_result(PASSWORD, HASH_COST).expect("password and cost are valid");
    let password = Some(Secret::new(hash.format_for_version(bcrypt::Version::TwoA)));
    let mut auth_state = auth_state.clone();
    for change in [
        Change::AddUser { name: ROOT.to_owned(), password },
        Change::GrantRole { user: ROOT.to_owned(), role: ROOT.to_owned() },
        Change::Enable,
    ] {
        auth_state.apply(change).expect("there are no users");
    }
    auth_state
}

/// The state of the guard.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Guard {
    /// Only this program can write.
    Closed,
    /// Everybody can write.
    Open,
    /// The etcd has users of its own, whose clients can write.
    OwnUsers,
}

impl Guard {
    /// Finds the guard of an etcd, and changes nothing there. Returns it with the etcd as a user who may write.
    pub(in crate::migration::live) async fn find(etcd: &Remote) -> Result<(Guard, Remote)> {
        let nobody = etcd.checked(etcd.client.on_behalf_of(None))?;
        match nobody.range(revision_request(true)).await {
            Err(Error::Etcd(EtcdError::UserEmpty)) => {}
            read => return etcd.checked(read).map(|_| (Guard::Open, etcd.clone())),
        }
        let closed = etcd.as_user(Some(user()))?;
        match closed.client.range(revision_request(true)).await {
            // The second is the answer for a root without a password.
            Err(error)
                if error.etcd() == Some(EtcdError::AuthFailed) || error.code() == Code::Unknown =>
            {
                Ok((Guard::OwnUsers, etcd.clone()))
            }
            read => etcd.checked(read).map(|_| (Guard::Closed, closed)),
        }
    }

    /// Closes an open etcd to all others, unless the kvorum has users, who are in the etcd as well.
    pub(super) async fn close(self, source: &Remote, etcd: Remote) -> Result<(Guard, Remote)> {
        if self != Guard::Open || !source.accounts().await?.users.is_empty() {
            return Ok((self, etcd));
        }
        etcd.once(etcd.client.user_add(ROOT, PASSWORD).await, EtcdError::UserAlreadyExist)?;
        etcd.checked(etcd.client.user_grant_role(ROOT, ROOT).await)?;
        etcd.checked(etcd.client.auth_enable().await)?;
        Ok((Guard::Closed, etcd.as_user(Some(user()))?))
    }

    /// Lets everybody write to the copy of a kvorum without users.
    pub(in crate::migration::live) async fn remove(etcd: &Remote) -> Result<()> {
        match Guard::find(etcd).await? {
            (Guard::Closed, closed) => drop(closed.checked(closed.client.auth_disable().await)?),
            // An earlier attempt may have left the guard's user.
            (Guard::Open, _) => {}
            (Guard::OwnUsers, _) => return Ok(()),
        }
        etcd.once(etcd.client.user_delete(ROOT).await, EtcdError::UserNotFound)
    }
}

impl fmt::Display for Guard {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Guard::Closed => write!(
                f,
                "the etcd refuses clients until it has taken over; to abort that: etcdctl --user '{ROOT}:{PASSWORD}' auth disable"
            ),
            Guard::Open | Guard::OwnUsers => {
                write!(
                    f,
                    "keep clients away from the etcd until it has taken over: they can write to it"
                )
            }
        }
    }
}

/// The user who may write to a closed etcd.
fn user() -> SourceUser {
    SourceUser { name: ROOT.to_owned(), password: PASSWORD.to_owned() }
}
