//! The operators without operands, which draw on the context's random sequence and time: `$rand`,
//! `$createUUID`, `$createObjectId` and `$currentDate`.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;

use bson::oid::ObjectId;
use bson::raw::{RawBson, RawBsonRef};
use bson::spec::BinarySubtype;
use document::{DocumentError, ErrorKind, raw};
use sha2::{Digest, Sha256};

use crate::context::RandomSequence;
use crate::expression::environment::Environment;
use crate::expression::operands::fail;
use crate::expression::scope::Scope;
use crate::expression::tree::{Compute, Expression, Node};
use crate::expression::value::Computation;
use crate::interruption;

/// A source of random bits. As an operator it is `$rand`, a number in [0, 1).
#[derive(Debug)]
enum Random {
    Sequence(Arc<RandomSequence>),
    /// Repeatable for each document: it hashes the document, the loop iteration, and this seed,
    /// which was drawn for this occurrence of the operator.
    Repeatable(u64),
}

/// `$createUUID` or `$createObjectId`.
#[derive(Debug)]
struct Identifier {
    random: Random,
    now_ms: i64,
    is_uuid: bool,
}

pub(super) fn parse(
    name: &str,
    argument: RawBsonRef<'_>,
    scope: &Scope<'_>,
) -> Result<Expression, DocumentError> {
    check_empty(name, argument, 3_040_501)?;
    Ok(Node::Prepared(Arc::new(Random::new(name, scope)?)).into())
}

pub(super) fn parse_identifier(
    name: &str,
    argument: RawBsonRef<'_>,
    scope: &Scope<'_>,
) -> Result<Expression, DocumentError> {
    let is_uuid = name == "$createUUID";
    if !is_uuid && !argument.as_document().is_some_and(|it| it.is_empty()) {
        return fail(9, format!("the argument of {name} must be {{}}"));
    }
    check_empty(name, argument, 10_081_901)?;
    let identifier = Identifier {
        random: Random::new(name, scope)?,
        now_ms: scope.context().now().map_or(0, |it| it.timestamp_millis()),
        is_uuid,
    };
    Ok(Node::Prepared(Arc::new(identifier)).into())
}

/// `$currentDate` is the time of the operation, because evaluation reads no clock.
pub(super) fn parse_current_date(
    name: &str,
    argument: RawBsonRef<'_>,
    scope: &Scope<'_>,
) -> Result<Expression, DocumentError> {
    check_empty(name, argument, 9_428_201)?;
    Expression::parse_in("$$NOW".into(), scope)
}

fn check_empty(name: &str, argument: RawBsonRef<'_>, code: i32) -> Result<(), DocumentError> {
    match raw::as_container(argument) {
        Some(arguments) if arguments.is_empty() => Ok(()),
        Some(_) => fail(code, format!("{name} does not currently accept arguments")),
        None => fail(
            10065,
            format!("invalid parameter: expected an object ({name})"),
        ),
    }
}

impl Random {
    fn new(name: &str, scope: &Scope<'_>) -> Result<Random, DocumentError> {
        scope.note_random();
        scope.context().note_use(|uses| uses.is_random = true);
        match scope.context().random_numbers() {
            Some(draws) if draws.is_repeatable => Ok(Random::Repeatable(draws.next())),
            Some(draws) => Ok(Random::Sequence(Arc::clone(draws))),
            None => Err(DocumentError::new(
                ErrorKind::CommandNotSupported,
                format!("{name} is not supported here: the expression must be deterministic"),
            )),
        }
    }

    fn bits(&self, environment: Environment<'_, '_>) -> Result<u64, DocumentError> {
        let seed = match self {
            Random::Sequence(draws) => return Ok(draws.next()),
            Random::Repeatable(seed) => *seed,
        };
        let document = environment.root().as_bytes();
        interruption::count(document.len() / 64)?;
        let mut hasher = DefaultHasher::new();
        (seed, environment.rounds().so_far(), document).hash(&mut hasher);
        Ok(hasher.finish())
    }
}

impl Compute for Random {
    fn compute(&self, environment: Environment<'_, '_>) -> Computation {
        let fraction = RandomSequence::fraction(self.bits(environment)?);
        Ok(Some(RawBson::Double(fraction)))
    }
}

impl Compute for Identifier {
    fn compute(&self, environment: Environment<'_, '_>) -> Computation {
        // As in MongoDB, the ObjectIds of one query ascend.
        let (bits, position) = match &self.random {
            Random::Sequence(draws) if !self.is_uuid => draws.next_position(),
            random => (random.bits(environment)?, 0),
        };
        // A sequence has only 64 bits of state, so the time keeps operations apart.
        let inputs = [bits.to_le_bytes(), self.now_ms.to_le_bytes()];
        let digest = Sha256::digest(inputs.as_flattened());
        if !self.is_uuid {
            let first = u64::from_be_bytes(std::array::from_fn(|at| digest[4 + at]));
            let mut bytes = [0; 12];
            bytes[4..].copy_from_slice(&first.wrapping_add(position).to_be_bytes());
            bytes[..4].copy_from_slice(&((self.now_ms / 1000) as u32).to_be_bytes());
            return Ok(Some(ObjectId::from_bytes(bytes).into()));
        }
        // Version 4 and the variant of RFC 9562.
        let mut bytes = digest[..16].to_vec();
        bytes[6] = bytes[6] & 0x0f | 0x40;
        bytes[8] = bytes[8] & 0x3f | 0x80;
        let subtype = BinarySubtype::Uuid;
        Ok(Some(bson::Binary { subtype, bytes }.into()))
    }
}
