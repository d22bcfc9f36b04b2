//! Certificates for tests, written field by field, so that they may break any rule.

use rcgen::{KeyPair, PublicKeyData, SigningKey};

pub(super) const SERVER_AUTH: &[u8] = &[0x2b, 6, 1, 5, 5, 7, 3, 1];
pub(super) const CLIENT_AUTH: &[u8] = &[0x2b, 6, 1, 5, 5, 7, 3, 2];
pub(super) const ANY_USAGE: &[u8] = &[0x55, 0x1d, 37, 0];
pub(super) const ANY_POLICY: &[u8] = &[0x55, 0x1d, 32, 0];

/// The tags of the types of names.
pub(super) const EMAIL: u8 = 0x81;
pub(super) const DNS: u8 = 0x82;
pub(super) const URI: u8 = 0x86;
pub(super) const IP: u8 = 0x87;

/// A certificate that is not signed yet.
pub(super) struct Draft {
    pub(super) name: String,
    pub(super) key: KeyPair,
    /// Replaces the public half of `key`.
    pub(super) public_key: Option<Vec<u8>>,
    pub(super) version: u8,
    pub(super) serial: u8,
    /// The first and the last year of its validity.
    pub(super) years: [u16; 2],
    /// The object identifier of the signature's algorithm.
    pub(super) algorithm: Vec<u8>,
    /// Values by the last number of their identifier, below 2.5.29. All are critical.
    extensions: Vec<(u8, Vec<u8>)>,
}

impl Draft {
    /// A certificate for `localhost`.
    pub(super) fn leaf() -> Draft {
        Draft::bare("leaf").names(&[(DNS, b"localhost")])
    }

    pub(super) fn ca(name: &str) -> Draft {
        Draft::bare(name).with(19, element(0x30, &[1, 1, 0xff]))
    }

    /// A certificate of version 3 without extensions.
    pub(super) fn bare(name: &str) -> Draft {
        Draft {
            name: name.to_owned(),
            key: KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap(),
            public_key: None,
            version: 3,
            serial: 1,
            years: [2000, 9000],
            algorithm: vec![0x2a, 0x86, 0x48, 0xce, 0x3d, 4, 3, 2],
            extensions: Vec::new(),
        }
    }

    /// Sets an extension.
    pub(super) fn with(mut self, id: u8, value: Vec<u8>) -> Draft {
        self.extensions.retain(|(other, _)| *other != id);
        self.extensions.push((id, value));
        self
    }

    pub(super) fn change(mut self, change: impl FnOnce(&mut Draft)) -> Draft {
        change(&mut self);
        self
    }

    pub(super) fn names(self, names: &[(u8, &[u8])]) -> Draft {
        self.with(17, sequence(names.iter().map(|(tag, name)| element(*tag, name))))
    }

    pub(super) fn usage(self, usage: &[u8]) -> Draft {
        self.with(37, sequence([element(6, usage)]))
    }

    pub(super) fn policy(self, policy: &[u8]) -> Draft {
        self.with(32, sequence([sequence([element(6, policy)])]))
    }

    pub(super) fn permits(self, subtrees: &[(u8, &[u8])]) -> Draft {
        self.constrains(0xa0, subtrees)
    }

    pub(super) fn excludes(self, subtrees: &[(u8, &[u8])]) -> Draft {
        self.constrains(0xa1, subtrees)
    }

    fn constrains(self, list: u8, subtrees: &[(u8, &[u8])]) -> Draft {
        let subtrees = subtrees.iter().flat_map(|(tag, name)| sequence([element(*tag, name)]));
        self.with(30, sequence([element(list, &subtrees.collect::<Vec<u8>>())]))
    }

    /// The certificate in DER.
    pub(super) fn signed_by(&self, issuer: &Draft) -> Vec<u8> {
        let algorithm = sequence([element(6, &self.algorithm)]);
        let time = |year| element(0x18, format!("{year}0101000000Z").as_bytes());
        let extensions = sequence(self.extensions.iter().map(|(id, value)| {
            sequence([element(6, &[0x55, 0x1d, *id]), vec![1, 1, 0xff], element(4, value)])
        }));
        let is_new = self.version == 3;
        let signed = sequence([
            if is_new { element(0xa0, &[2, 1, 2]) } else { Vec::new() },
            element(2, &[self.serial]),
            algorithm.clone(),
            issuer.subject(),
            sequence(self.years.map(time)),
            self.subject(),
            self.public_key.clone().unwrap_or_else(|| self.key.subject_public_key_info()),
            if is_new && !self.extensions.is_empty() {
                element(0xa3, &extensions)
            } else {
                Vec::new()
            },
        ]);
        let signature = [vec![0], issuer.key.sign(&signed).unwrap()].concat();
        sequence([signed, algorithm, element(3, &signature)])
    }

    fn subject(&self) -> Vec<u8> {
        let name = sequence([element(6, &[0x55, 4, 3]), element(0x0c, self.name.as_bytes())]);
        sequence([element(0x31, &name)])
    }
}

/// A public RSA key of this size, of which nobody has the private half.
pub(super) fn rsa_key(bits: usize) -> Vec<u8> {
    let modulus = [vec![0], vec![0xff; bits / 8]].concat();
    let key = [vec![0], sequence([element(2, &modulus), element(2, &[1, 0, 1])])].concat();
    sequence([element(0x30, &rustls::pki_types::alg_id::RSA_ENCRYPTION), element(3, &key)])
}

pub(super) fn sequence(elements: impl IntoIterator<Item = Vec<u8>>) -> Vec<u8> {
    element(0x30, &elements.into_iter().flatten().collect::<Vec<u8>>())
}

pub(super) fn element(tag: u8, contents: &[u8]) -> Vec<u8> {
    let head = match u16::try_from(contents.len()).unwrap().to_be_bytes() {
        [0, low @ ..0x80] => vec![tag, low],
        [0, low] => vec![tag, 0x81, low],
        [high, low] => vec![tag, 0x82, high, low],
    };
    [&head, contents].concat()
}

/// Certificates in PEM.
pub(super) fn pem(certificates: &[Vec<u8>]) -> String {
    const DIGITS: &[u8] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/";
    let base64 = |bytes: &[u8]| {
        let byte = |at: usize| usize::from(bytes.get(at).copied().unwrap_or(0));
        let bits = byte(0) << 16 | byte(1) << 8 | byte(2);
        let digit = |at: usize| char::from(DIGITS[bits >> (18 - 6 * at) & 63]);
        (0..4).map(|at| if at > bytes.len() { '=' } else { digit(at) }).collect::<String>()
    };
    let block = |der: &Vec<u8>| {
        let text: String = der.chunks(3).map(base64).collect();
        format!("-----BEGIN CERTIFICATE-----\n{text}\n-----END CERTIFICATE-----\n")
    };
    certificates.iter().map(block).collect()
}
