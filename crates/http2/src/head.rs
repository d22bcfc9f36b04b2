//! Builds the head of a request from its fields, and checks it (RFC 9113, section 8.3).

use std::borrow::Cow;

use http::header::{CONTENT_LENGTH, TE};
use http::uri::{self, Authority, PathAndQuery, Scheme};
use http::{HeaderMap, HeaderName, HeaderValue, Method, Request, Uri, Version};

use crate::hpack::{Field, is_of_http1};
use crate::{HEAD_BYTES_MAX, HEAD_FIELDS_MAX};

/// Memory for a field in a map, beyond the size that HPACK gives it.
const FIELD_BYTES: usize = 96;

/// The fields of a header block so far.
#[derive(Default)]
pub(crate) struct HeadBuilder {
    method: Option<Method>,
    scheme: Option<Scheme>,
    authority: Option<Authority>,
    path: Option<PathAndQuery>,
    headers: HeaderMap,
    content_length: Option<usize>,
    /// The size of all fields, as HPACK counts it.
    bytes: usize,
    /// The first error. Later fields are dropped.
    error: Option<HeadError>,
}

/// The reason why a request is refused.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum HeadError {
    Malformed,
    TooLarge,
}

impl HeadBuilder {
    /// Adds a field that HPACK counts as `bytes`.
    pub(crate) fn add(&mut self, field: Cow<'_, Field>, bytes: usize) {
        self.bytes = self.bytes.saturating_add(bytes);
        if self.error.is_none() {
            self.error = self.try_add(field.into_owned()).err();
        }
    }

    fn try_add(&mut self, field: Field) -> Result<(), HeadError> {
        let has_space = u32::try_from(self.bytes).is_ok_and(|bytes| bytes <= HEAD_BYTES_MAX);
        if !has_space || self.headers.len() >= HEAD_FIELDS_MAX {
            return Err(HeadError::TooLarge);
        }
        let is_valid = match field {
            Field::Regular(name, value) => return self.add_regular(name, value),
            Field::Invalid(_) => false,
            // Pseudo-fields come before all others, and each comes once.
            _ if !self.headers.is_empty() => false,
            Field::Method(method) => self.method.replace(method).is_none(),
            Field::Scheme(scheme) => self.scheme.replace(scheme).is_none(),
            Field::Authority(authority) => self.authority.replace(authority).is_none(),
            Field::Path(path) => self.path.replace(path).is_none(),
        };
        if is_valid { Ok(()) } else { Err(HeadError::Malformed) }
    }

    fn add_regular(&mut self, name: HeaderName, value: HeaderValue) -> Result<(), HeadError> {
        if is_of_http1(&name) || name == TE && value != "trailers" {
            return Err(HeadError::Malformed);
        }
        if name == CONTENT_LENGTH {
            let digits = value.to_str().ok().filter(|digits| !digits.starts_with('+'));
            let length = digits.and_then(|digits| digits.parse().ok());
            if length.is_none() || self.content_length.is_some_and(|other| Some(other) != length) {
                return Err(HeadError::Malformed);
            }
            self.content_length = length;
        }
        self.headers.try_append(name, value).map(drop).map_err(|_| HeadError::TooLarge)
    }

    /// The estimated memory of the fields.
    pub(crate) fn memory_bytes(&self) -> usize {
        self.bytes.saturating_add(self.headers.len() * FIELD_BYTES)
    }

    /// True if the fields are valid as trailers.
    pub(crate) fn is_trailers(&self) -> bool {
        self.error.is_none()
            && self.method.is_none()
            && self.scheme.is_none()
            && self.authority.is_none()
            && self.path.is_none()
    }

    /// The request, and the length of its body if it names one.
    pub(crate) fn finish(self) -> Result<(Request<()>, Option<usize>), HeadError> {
        self.error.map_or(Ok(()), Err)?;
        let (Some(method), Some(scheme), Some(path)) = (self.method, self.scheme, self.path) else {
            return Err(HeadError::Malformed);
        };
        let mut uri = uri::Parts::default();
        uri.scheme = self.authority.is_some().then_some(scheme);
        uri.authority = self.authority;
        uri.path_and_query = Some(path);
        let mut request = Request::new(());
        *request.method_mut() = method;
        *request.uri_mut() = Uri::from_parts(uri).map_err(|_| HeadError::Malformed)?;
        *request.version_mut() = Version::HTTP_2;
        *request.headers_mut() = self.headers;
        Ok((request, self.content_length))
    }
}
