//! gRPC on an HTTP/2 stream: framing, compression, deadlines and status. It knows no service.

pub(crate) mod deadline;
pub(crate) mod decode;
pub(crate) mod framing;
pub(crate) mod gzip;
pub(crate) mod prefix;
pub(crate) mod receive;
pub(crate) mod reply;
pub(crate) mod requests;
