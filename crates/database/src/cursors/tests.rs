use bson::rawdoc;

use super::*;
use crate::tests_cluster::with_cluster;
use crate::{Caller, Uninterrupted};

struct Unlimited;

impl BatchCapacity for Unlimited {
    fn admits(&mut self, _: usize) -> bool {
        true
    }

    fn reserved_bytes(&self) -> usize {
        usize::MAX
    }

    fn hold(&mut self, _: Option<LargeEventPermit>) {}

    fn shares(&self, _: usize) -> bool {
        false
    }

    fn share(&mut self, _: usize, _: Row) {}
}

/// The smallest document with `levels` below its top.
fn nested(levels: usize) -> RawDocumentBuf {
    (0..levels).fold(RawDocumentBuf::new(), |inner, _| rawdoc! { "": inner })
}

#[test]
fn rows_of_validated_documents_are_checked_only_if_they_may_be_too_deep() {
    let mut bytes = rawdoc! { "name": 1 }.into_bytes();
    bytes[6] = 0;
    let malformed = RawDocumentBuf::from_bytes(bytes).expect("its length is right");
    with_cluster(|members| {
        let returns = |row: &RawDocumentBuf, has_validated_input| {
            let source = || Ok::<_, Error>(Source::Documents(vec![row.clone()].into_iter()));
            let control = Control::new(members.all[0].database.runtime.clone());
            let opener = Opener {
                client: Uninterrupted.client_id(),
                connection: 1,
            };
            let mut cursor = OpenCursor::open(String::new(), source, None, control, opener, 0)
                .expect("it opens");
            cursor.has_validated_input = has_validated_input;
            let mut writer = DocumentWriter::new();
            writer.open_array("rows");
            cursor.fill(&mut writer, None, &mut Unlimited).is_ok()
        };
        assert!(!returns(&malformed, false));
        assert!(returns(&malformed, true));
        for has_validated_input in [false, true] {
            assert!(returns(&nested(NESTING_MAX), has_validated_input));
            assert!(!returns(&nested(NESTING_MAX + 1), has_validated_input));
        }
    });
}
