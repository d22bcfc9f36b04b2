//! etcd's v3 API as plain structs, with a client and a service trait for each service. There is one module per protobuf
//! package, and [`txn`] for the messages that hold one another.

pub mod txn;

/// Users, roles and permissions.
#[allow(missing_docs, clippy::all, clippy::pedantic, rustdoc::all, unused_qualifications)]
pub mod authpb {
    include!("../generated/authpb.rs");
}

/// The services KV, Watch, Lease, Cluster, Maintenance and Auth, and their messages.
#[allow(missing_docs, clippy::all, clippy::pedantic, rustdoc::all, unused_qualifications)]
pub mod etcdserverpb {
    pub use crate::api::txn::{TxnRequest, TxnResponse};

    include!("../generated/etcdserverpb.rs");
}

/// Key-values and events.
#[allow(missing_docs, clippy::all, clippy::pedantic, rustdoc::all, unused_qualifications)]
pub mod mvccpb {
    include!("../generated/mvccpb.rs");
}

/// The Election service.
#[allow(missing_docs, clippy::all, clippy::pedantic, rustdoc::all, unused_qualifications)]
pub mod v3electionpb {
    include!("../generated/v3electionpb.rs");
}

/// The Lock service.
#[allow(missing_docs, clippy::all, clippy::pedantic, rustdoc::all, unused_qualifications)]
pub mod v3lockpb {
    include!("../generated/v3lockpb.rs");
}
