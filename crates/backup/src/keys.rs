//! Keys of `age`: public ones to write objects, secret ones to read them.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

use age::{Encryptor, pq, x25519};
use kvorum_types::decode_commented_text;
use sha2::{Digest, Sha256};

use crate::error::Error;

type Recipient = Arc<dyn age::Recipient + Send + Sync>;
type Identity = Arc<dyn age::Identity + Send + Sync>;

/// The public keys to which objects are encrypted. Without any, they are plain.
#[derive(Clone, Default)]
pub struct Recipients {
    keys: Vec<Recipient>,
    texts: BTreeSet<String>,
}

/// The secret keys with which objects are decrypted.
#[derive(Clone, Default)]
pub struct Identities {
    pub(crate) keys: Vec<Identity>,
    /// Their public keys.
    recipients: BTreeSet<String>,
}

impl Recipients {
    /// Reads keys such as `age1...`. An error does not repeat the text, which may be a secret key.
    pub fn parse(texts: &[String]) -> Result<Recipients, Error> {
        let parse = |(number, text): (usize, &String)| {
            recipient(text.trim()).ok_or_else(|| {
                Error::Setting(format!("recipient {number} is no public key: `age-keygen -y FILE` prints one, as age1..."))
            })
        };
        let keys = (1..).zip(texts).map(parse).collect::<Result<_, _>>()?;
        let texts = texts.iter().map(|text| text.trim().to_lowercase()).collect();
        let recipients = Recipients { keys, texts };
        recipients.encryptor().transpose().map(|_| recipients)
    }

    /// True if objects are stored in clear.
    pub fn is_empty(&self) -> bool {
        self.keys.is_empty()
    }

    /// A number that is the same for the same keys in any order.
    pub fn fingerprint(&self) -> u64 {
        let digest = self.texts.iter().fold(Sha256::new(), Sha256::chain_update).finalize();
        digest.iter().take(size_of::<u64>()).fold(0, |number, byte| number << 8 | u64::from(*byte))
    }

    /// None without keys. Post-quantum keys cannot be mixed with others.
    pub(crate) fn encryptor(&self) -> Option<Result<Encryptor, Error>> {
        let encryptor = (!self.is_empty())
            .then(|| Encryptor::with_recipients(self.keys.iter().map(|it| &**it as _)))?;
        Some(encryptor.map_err(|error| Error::Setting(error.to_string())))
    }
}

#[expect(deprecated, reason = "most keys in use are classic ones")]
fn recipient(text: &str) -> Option<Recipient> {
    let classic = text.parse().map(|key: x25519::Recipient| Arc::new(key) as Recipient);
    classic.or_else(|_| text.parse().map(|key: pq::Recipient| Arc::new(key) as Recipient)).ok()
}

/// A secret key, and its public key.
fn identity(text: &str) -> Option<(Identity, String)> {
    if let Ok(key) = text.parse::<x25519::Identity>() {
        let public = key.to_public().to_string();
        return Some((Arc::new(key), public));
    }
    let key: pq::Identity = text.parse().ok()?;
    let public = key.to_public().to_string();
    Some((Arc::new(key), public))
}

impl Identities {
    /// Reads a file of `age-keygen`, which may have several keys.
    pub fn read(path: &Path) -> Result<Identities, Error> {
        let refuse = |what: String| {
            Error::Setting(format!("cannot use the identity file {}: {what}", path.display()))
        };
        let bytes = std::fs::read(path).map_err(|error| refuse(error.to_string()))?;
        Identities::parse(&decode_commented_text(&bytes)).map_err(refuse)
    }

    /// True if these keys can read what is encrypted to the recipients.
    pub fn can_read(&self, recipients: &Recipients) -> bool {
        recipients.is_empty() || !self.recipients.is_disjoint(&recipients.texts)
    }

    /// Reads the content of such a file.
    pub fn parse(text: &str) -> Result<Identities, String> {
        let lines = (1..).zip(text.lines().map(str::trim));
        let keys = lines.filter(|(_, line)| !line.is_empty() && !line.starts_with('#'));
        let keys = keys.map(|(number, line)| {
            identity(line).ok_or_else(|| format!("line {number} is no AGE-SECRET-KEY-..."))
        });
        match keys.collect::<Result<Vec<_>, _>>()? {
            keys if keys.is_empty() => Err("it has no key".to_owned()),
            pairs => {
                let (keys, recipients) = pairs.into_iter().unzip();
                Ok(Identities { keys, recipients })
            }
        }
    }
}

#[cfg(test)]
#[expect(deprecated, reason = "most keys in use are classic ones")]
mod tests {
    use age::secrecy::ExposeSecret;

    use super::*;

    #[test]
    fn a_key_file_works_however_it_was_saved_and_no_error_shows_a_key() {
        let key = x25519::Identity::generate().to_string();
        let key = key.expose_secret();
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, format!("\u{feff}# created\r\n{key} \r\n\r\n{key}")).unwrap();
        assert_eq!(Identities::read(file.path()).unwrap().keys.len(), 2);
        std::fs::write(&file, [b"# Schl\xfcssel\n", key.as_bytes()].concat()).unwrap();
        assert_eq!(Identities::read(file.path()).unwrap().keys.len(), 1, "a comment in Latin-1");
        assert_eq!(
            Identities::parse(&format!("#\n{key}X")).err().unwrap(),
            "line 2 is no AGE-SECRET-KEY-..."
        );
        assert!(Identities::parse("# nothing").is_err());
        assert!(!Recipients::parse(&[key.to_owned()]).err().unwrap().to_string().contains(key));
    }

    #[test]
    fn recipients_are_compared_in_any_order_and_matched_with_identities() {
        let [one, other] = [(); 2].map(|()| x25519::Identity::generate());
        let to = |keys: &[&x25519::Identity]| {
            let texts: Vec<String> = keys.iter().map(|it| format!(" {}", it.to_public())).collect();
            Recipients::parse(&texts).unwrap()
        };
        assert_eq!(to(&[&one, &other]).fingerprint(), to(&[&other, &one]).fingerprint());
        assert_ne!(to(&[&one, &other]).fingerprint(), to(&[&one]).fingerprint());
        let identities = Identities::parse(one.to_string().expose_secret()).unwrap();
        assert!(identities.can_read(&to(&[&other, &one])) && identities.can_read(&to(&[])));
        assert!(!identities.can_read(&to(&[&other])));
    }

    #[test]
    fn post_quantum_keys_work_but_not_beside_others() {
        let key = pq::Identity::generate();
        let classic = x25519::Identity::generate().to_public().to_string();
        assert!(Identities::parse(key.to_string().expose_secret()).is_ok());
        assert!(Recipients::parse(&[key.to_public().to_string()]).is_ok());
        assert!(Recipients::parse(&[key.to_public().to_string(), classic]).is_err());
    }
}
