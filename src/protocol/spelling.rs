//! Unicode normalization of names that look the same but consist of different characters.

use std::borrow::Cow;

use icu_normalizer::ComposingNormalizerBorrowed;

const NFC: ComposingNormalizerBorrowed<'static> = ComposingNormalizerBorrowed::new_nfc();

/// Returns the canonical spelling of a name: in NFC, without invisible characters, and without
/// leading or trailing white space.
pub(crate) fn fold(name: &str) -> Cow<'_, str> {
    match fold_prefix(name) {
        Cow::Borrowed(name) => name.trim_end().into(),
        Cow::Owned(mut name) => {
            name.truncate(name.trim_end().len());
            name.into()
        }
    }
}

/// Normalizes a prefix like [`fold`], but keeps trailing white space, because the name may continue
/// after it.
pub(crate) fn fold_prefix(prefix: &str) -> Cow<'_, str> {
    if prefix.is_ascii() {
        return prefix.trim_start().into();
    }
    // A soft hyphen, a zero width space, a word joiner and a byte-order mark. Other joiners have a
    // meaning in some scripts.
    let is_visible = |c: &char| !"\u{AD}\u{200B}\u{2060}\u{FEFF}".contains(*c);
    let plain = |c| if c == '\u{A0}' { ' ' } else { c };
    let visible: String = prefix.chars().filter(is_visible).map(plain).collect();
    NFC.normalize(&visible).trim_start().to_owned().into()
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};

    use super::*;

    #[test]
    fn names_that_look_the_same_have_one_spelling() {
        for (written, folded) in [
            ("cafe\u{301}", "café"),
            ("\u{1112}\u{1161}\u{11AB}", "한"),
            ("orders\u{200B}/4\u{AD}2\u{FEFF}", "orders/42"),
            ("e\u{2060}\u{301}", "é"),
            (" orders/42\r\n", "orders/42"),
            ("\u{3000}a\u{A0}b\u{A0}", "a b"),
            ("\u{200B}", ""),
            // Persian needs the non-joiner, and emoji the joiner.
            ("می\u{200C}خواهم", "می\u{200C}خواهم"),
            ("👩\u{200D}🚀", "👩\u{200D}🚀"),
            ("a  b", "a  b"),
            ("ﬁ", "ﬁ"),
        ] {
            assert_eq!(fold(written), folded, "{written:?}");
        }
        assert_eq!(fold_prefix(" a\u{A0}"), "a ");
    }

    #[test]
    fn a_folded_name_stays_what_it_is() {
        const LETTERS: [char; 16] = [
            'a', 'e', '/', ' ', '\n', '\u{301}', '\u{327}', '\u{AD}', '\u{A0}', '\u{200B}',
            '\u{200D}', '\u{1100}', '\u{1161}', '\u{11A8}', '\u{2126}', '日',
        ];
        let mut random = StdRng::seed_from_u64(1);
        for _ in 0..20_000 {
            let length = random.random_range(0..8);
            let name: String = (0..length)
                .map(|_| LETTERS[random.random_range(0..LETTERS.len())])
                .collect();
            let folded = fold(&name);
            assert_eq!(fold(&folded), folded, "{name:?}");
            assert!(folded.starts_with(fold_prefix(&name).trim_end()));
        }
    }
}
