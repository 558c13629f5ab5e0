//! Parsing, printing and splitting of locations.

use object_storage::Location;

fn parse(text: &str) -> Location {
    Location::parse(text).expect(text)
}

#[test]
fn locations_print_in_a_form_that_parses_again() {
    for (text, printed, is_url) in [
        ("s3://b", "s3://b", true),
        ("S3://b//", "s3://b", true),
        ("s3://b/x y/z/", "s3://b/x y/z", true),
        ("file:///a%20b", "/a b", true),
        ("file://localhost/a", "/a", true),
        ("a%20b", "a%20b", false),
        ("a:/b", "a:/b", false),
        ("./s3://b", "./s3://b", false),
    ] {
        assert_eq!(parse(text).to_string(), printed);
        assert_eq!(parse(printed), parse(text));
        assert_eq!(Location::is_url(text), is_url);
    }
}

#[test]
fn invalid_locations_are_rejected_without_repeating_a_password() {
    for (text, expected) in [
        ("", "empty"),
        ("gs://user:hidden@b", "gs:// is not supported"),
        ("s3://user:hidden/x@b", "cannot contain credentials"),
        ("s3:/b/x", "two slashes; use s3://BUCKET/PREFIX"),
        ("file:/a", "two slashes"),
        ("s3://", "bucket name"),
        ("s3://../a", "bucket name"),
        ("s3://b/a//c", "empty segment"),
        ("s3://b/../c", "'..'"),
        ("file://relative/a", "absolute path"),
    ] {
        let message = Location::parse(text).expect_err(text).to_string();
        assert!(
            message.contains(expected) && !message.contains("hidden"),
            "{message}"
        );
    }
}

#[test]
fn the_last_segment_names_an_object() {
    for (text, parent) in [
        ("s3://b/a/x", "s3://b/a"),
        ("s3://b/x", "s3://b"),
        ("/x", "/"),
        ("x", "."),
    ] {
        assert_eq!(
            parse(text).split_last(),
            Ok((parse(parent), "x".to_owned()))
        );
    }
    for text in ["s3://b", "/", "a/.."] {
        assert!(parse(text).split_last().is_err(), "{text}");
    }
}
