//! `authenticationRestrictions`: the addresses from and to which a user may connect.
//!
//! A connection satisfies a list if it satisfies any one restriction in it. It satisfies a
//! restriction if each field that is present has a range that contains the corresponding address. A
//! user's connection must satisfy the user's own list, and the list of every role that the user
//! holds or inherits.

use std::net::IpAddr;

use bson::raw::{RawArrayBuf, RawBsonRef, RawDocument, RawDocumentBuf};
use database::values;
use document::raw::DocumentWriter;

use crate::failure::{Code, Failure};

/// The field's name in commands and in stored users and roles.
pub const FIELD: &str = "authenticationRestrictions";
const CLIENT: &str = "clientSource";
const SERVER: &str = "serverAddress";

/// The IP addresses of a connection.
#[derive(Debug, Clone, Copy)]
pub struct Endpoints {
    /// Matched against `clientSource`.
    pub client: IpAddr,
    /// Matched against `serverAddress`.
    pub server: IpAddr,
}

/// The restrictions of one user or role. An empty list restricts nothing.
#[derive(Debug, Clone, Default)]
pub struct Restrictions(Vec<Restriction>);

/// One restriction, with at least one field present. A field with an empty list matches no address.
#[derive(Debug, Clone, Default)]
struct Restriction {
    client: Option<Vec<Range>>,
    server: Option<Vec<Range>>,
}

/// An address, or a network in CIDR notation.
#[derive(Debug, Clone)]
struct Range {
    /// The original text, which is stored and shown unchanged.
    text: String,
    address: IpAddr,
    prefix_bits: u32,
}

impl Restrictions {
    /// Parses the value of `authenticationRestrictions`. `path` is the field's name in error
    /// messages.
    pub fn parse(path: &str, value: RawBsonRef<'_>) -> Result<Restrictions, Failure> {
        let mut list = Vec::new();
        for (position, item) in values::array(path, value)?.into_iter().enumerate() {
            let item = values::document(&format!("{path}.{position}"), item?)?;
            list.push(Restriction::parse(path, item)?);
        }
        Ok(Restrictions(list))
    }

    /// The restrictions of a stored user or role.
    pub(crate) fn of_stored(document: &RawDocument) -> Result<Restrictions, Failure> {
        match document.get(FIELD)? {
            Some(value) if !values::is_absent(value) => Restrictions::parse(FIELD, value),
            _ => Ok(Restrictions::default()),
        }
    }

    /// Whether every connection is allowed.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether a connection with these endpoints is allowed. A Unix domain socket has no endpoints,
    /// so, as in MongoDB, it is allowed only if the list is empty.
    pub fn allow(&self, endpoints: Option<Endpoints>) -> bool {
        self.is_empty() || endpoints.is_some_and(|ends| self.0.iter().any(|it| it.allows(ends)))
    }

    /// Writes the field of a stored user or role, which is absent if there are no restrictions.
    pub fn write_stored(&self, fields: &mut DocumentWriter) {
        if !self.is_empty() {
            self.write(fields);
        }
    }

    /// Writes `authenticationRestrictions`, even if it is empty.
    pub fn write(&self, fields: &mut DocumentWriter) {
        fields.value(FIELD, RawBsonRef::Array(&self.array()));
    }

    fn array(&self) -> RawArrayBuf {
        self.0.iter().map(Restriction::document).collect()
    }
}

/// Writes an array with one array for each non-empty list.
pub fn write_lists(fields: &mut DocumentWriter, name: &str, lists: &[Restrictions]) {
    let lists = lists.iter().filter(|list| !list.is_empty());
    let lists: RawArrayBuf = lists.map(Restrictions::array).collect();
    fields.value(name, RawBsonRef::Array(&lists));
}

impl Restriction {
    fn parse(path: &str, document: &RawDocument) -> Result<Restriction, Failure> {
        let mut restriction = Restriction::default();
        for field in values::given(document, &[CLIENT, SERVER]) {
            let (name, value) = field?;
            let slot = match name {
                CLIENT => &mut restriction.client,
                SERVER => &mut restriction.server,
                _ => return Err(values::unknown_field(path, name).into()),
            };
            let path = format!("{path}.{name}");
            let mut ranges = Vec::new();
            for (position, range) in values::array(&path, value)?.into_iter().enumerate() {
                let text = values::string(&format!("{path}.{position}"), range?)?;
                ranges.push(Range::parse(text).map_err(Failure::bad_value)?);
            }
            if slot.replace(ranges).is_some() {
                let text = format!("BSON field '{path}' is a duplicate field");
                return Err(Failure::new(Code::IDLDuplicateField, text));
            }
        }
        if restriction.client.is_none() && restriction.server.is_none() {
            return Err(Failure::new(
                Code::CollectionIsEmpty,
                "At least one of 'clientSource' or 'serverAddress' must be set",
            ));
        }
        Ok(restriction)
    }

    fn allows(&self, endpoints: Endpoints) -> bool {
        let has = |ranges: &Option<Vec<Range>>, address| {
            let ranges = ranges.as_ref();
            ranges.is_none_or(|ranges| ranges.iter().any(|range| range.contains(address)))
        };
        has(&self.client, endpoints.client) && has(&self.server, endpoints.server)
    }

    fn document(&self) -> RawDocumentBuf {
        let mut fields = DocumentWriter::new();
        for (name, ranges) in [(CLIENT, &self.client), (SERVER, &self.server)] {
            if let Some(ranges) = ranges {
                fields.open_array(name);
                ranges.iter().for_each(|it| fields.push_string(&it.text));
                fields.close();
            }
        }
        fields.finish()
    }
}

impl Range {
    /// Parses an address with an optional prefix length. The error messages are MongoDB's.
    fn parse(text: &str) -> Result<Range, &'static str> {
        let (address, prefix) = match text.split_once('/') {
            Some((address, prefix)) => (address, Some(prefix)),
            None => (text, None),
        };
        let address: IpAddr = address
            .parse()
            .map_err(|_| "Invalid IP address in CIDR string")?;
        let bits = if address.is_ipv4() { 32 } else { 128 };
        let prefix = prefix.map_or(Ok(bits), str::parse::<i64>);
        let prefix = prefix.map_err(|_| "Non-numeric length in CIDR string")?;
        let prefix_bits = u32::try_from(prefix).ok().filter(|_| prefix <= bits);
        Ok(Range {
            text: text.to_owned(),
            address,
            prefix_bits: prefix_bits.ok_or("Invalid length in CIDR string")?,
        })
    }

    /// Whether `address` is in the range. An IPv4-mapped IPv6 address, as a dual-stack socket
    /// reports it, counts as IPv4.
    fn contains(&self, address: IpAddr) -> bool {
        let common_bits = match (self.address, address.to_canonical()) {
            (IpAddr::V4(own), IpAddr::V4(it)) => (own.to_bits() ^ it.to_bits()).leading_zeros(),
            (IpAddr::V6(own), IpAddr::V6(it)) => (own.to_bits() ^ it.to_bits()).leading_zeros(),
            _ => return false,
        };
        common_bits >= self.prefix_bits
    }
}

#[cfg(test)]
mod tests {
    use bson::{RawBson, rawbson};

    use super::*;

    fn allows(list: &RawBson, client: &str, server: &str) -> bool {
        let endpoints = Endpoints {
            client: client.parse().expect("an address"),
            server: server.parse().expect("an address"),
        };
        let list = Restrictions::parse(FIELD, list.as_raw_bson_ref()).expect("valid");
        list.allow(Some(endpoints))
    }

    #[test]
    fn a_range_matches_by_prefix_within_its_family() {
        for (range, address, expected) in [
            ("10.0.0.1", "10.0.0.1", true),
            ("10.0.0.1", "10.0.0.0", false),
            ("10.0.0.9/23", "10.0.1.255", true),
            ("10.0.0.9/23", "10.0.2.0", false),
            ("10.0.0.0/8", "::ffff:10.1.2.3", true),
            ("0.0.0.0/0", "203.0.113.1", true),
            ("0.0.0.0/0", "::1", false),
            ("::/0", "127.0.0.1", false),
            ("::/0", "::ffff:127.0.0.1", false),
            ("::1", "::1", true),
            ("2001:db8::/33", "2001:db8:7fff::1", true),
            ("2001:db8::/33", "2001:db8:8000::1", false),
        ] {
            let found = Range::parse(range).expect("valid");
            let found = found.contains(address.parse().expect("an address"));
            assert_eq!(found, expected, "{address} in {range}");
        }
    }

    #[test]
    fn all_fields_of_one_restriction_must_match() {
        let list = rawbson!([
            { "clientSource": ["10.0.0.1", "10.0.0.2"], "serverAddress": ["10.1.0.1"] },
            { "serverAddress": ["10.1.0.2"] },
            { "clientSource": [] },
        ]);
        assert!(allows(&list, "10.0.0.2", "10.1.0.1"));
        assert!(allows(&list, "10.0.0.3", "10.1.0.2"));
        assert!(!allows(&list, "10.0.0.3", "10.1.0.1"));
        assert!(!allows(&list, "10.0.0.1", "10.1.0.3"));
        assert!(!allows(&list, "10.1.0.1", "10.0.0.1"));
        assert!(allows(&rawbson!([]), "10.0.0.3", "10.1.0.3"));
    }
}
