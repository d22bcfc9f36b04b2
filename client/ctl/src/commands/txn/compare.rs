//! The comparisons of a transaction: lines such as `mod("fruit") > "7"`.

use kvorum_client::api::etcdserverpb::Compare;
use kvorum_client::api::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};

use crate::go::number::{Base, parse_int};
use crate::go::quote::{quoted, read_quoted};

/// Reads one comparison.
pub fn parse(line: &[u8]) -> Result<Compare, String> {
    let formatted = String::from_utf8_lossy(line);
    let open = line.iter().position(|byte| *byte == b'(');
    let Some(open) = open else { return Err(format!("malformed comparison: {formatted}")) };
    let target = String::from_utf8_lossy(&line[..open]);
    let fields = Fields::read(&line[open + 1..]);
    let (Some(key), Some(sign), Some(value)) = (&fields.key, &fields.sign, &fields.value) else {
        return Err(format!(
            "malformed comparison: {formatted}; got {}",
            fields.formatted(&target)
        ));
    };
    let text = String::from_utf8_lossy(value);
    let invalid = |_| format!("invalid txn compare request: {formatted}");
    let number = || parse_int(&text, Base::Decimal).map_err(invalid);
    let hexadecimal =
        || parse_int(text.strip_prefix("0x").unwrap_or(&text), Base::Hexadecimal).map_err(invalid);
    let (target, union) = match target.as_ref() {
        "ver" | "version" => (CompareTarget::Version, TargetUnion::Version(number()?)),
        "c" | "create" => (CompareTarget::Create, TargetUnion::CreateRevision(number()?)),
        "m" | "mod" => (CompareTarget::Mod, TargetUnion::ModRevision(number()?)),
        "val" | "value" => (CompareTarget::Value, TargetUnion::Value(value.clone().into())),
        "lease" => (CompareTarget::Lease, TargetUnion::Lease(number().or_else(|_| hexadecimal())?)),
        _ => return Err(format!("malformed comparison: {formatted} (unknown target {target})")),
    };
    let result = match sign.as_slice() {
        b"=" => CompareResult::Equal,
        b"!=" => CompareResult::NotEqual,
        b">" => CompareResult::Greater,
        b"<" => CompareResult::Less,
        _ => {
            let sign = String::from_utf8_lossy(sign);
            return Err(format!("malformed comparison: {formatted} (unknown operator {sign})"));
        }
    };
    Ok(Compare {
        result: result.into(),
        target: target.into(),
        key: key.clone().into(),
        range_end: Default::default(),
        target_union: Some(union),
    })
}

/// The fields of a comparison after its target, as far as they can be read.
#[derive(Default)]
struct Fields {
    key: Option<Vec<u8>>,
    sign: Option<Vec<u8>>,
    value: Option<Vec<u8>>,
}

impl Fields {
    /// Reads `"key") sign "value"`, and ignores the text after the value.
    fn read(text: &[u8]) -> Fields {
        let mut fields = Fields::default();
        let Ok((key, rest)) = read_quoted(text.trim_ascii_start()) else { return fields };
        fields.key = Some(key);
        let Some(rest) = rest.strip_prefix(b")").and_then(after_space) else { return fields };
        let sign_len = rest.iter().position(u8::is_ascii_whitespace).unwrap_or(rest.len());
        let (sign, rest) = rest.split_at(sign_len);
        if sign.is_empty() {
            return fields;
        }
        fields.sign = Some(sign.to_vec());
        fields.value =
            after_space(rest).and_then(|rest| read_quoted(rest).ok()).map(|(value, _)| value);
        fields
    }

    fn formatted(&self, target: &str) -> String {
        let text = |part: &Option<Vec<u8>>| part.clone().unwrap_or_default();
        let key = quoted(&text(&self.key));
        let value = quoted(&text(&self.value));
        format!("{target}({key}) {} {value}", String::from_utf8_lossy(&text(&self.sign)))
    }
}

/// Returns the text after the leading spaces, or `None` if there are none.
fn after_space(text: &[u8]) -> Option<&[u8]> {
    let rest = text.trim_ascii_start();
    (rest.len() < text.len()).then_some(rest)
}
