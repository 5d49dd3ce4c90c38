//! The command line, the protocol and the reasons of the last release are still there, unless the changelog says otherwise.

use prost::Message as _;
use prost_types::field_descriptor_proto::Label;
use prost_types::{DescriptorProto, EnumDescriptorProto, FieldDescriptorProto, FileDescriptorSet};
use tercet_proto::reason::Reason;

use super::lists::{Facts, assert_kept, command_line, parse, released, unannounced};

#[test]
fn subcommands_flags_and_exit_codes_are_kept() {
    assert_kept("tercet.txt", &command_line(env!("CARGO_BIN_EXE_tercet")));
}

#[test]
fn only_the_top_section_of_the_changelog_announces_a_loss() {
    let released = parse(
        "tercet find:\ntercet find --all: value\nmessage tercet.v1.Vote:\nmessage tercet.v1.Vote.term: 1",
    );
    let (without_flag, without_message) = (
        "tercet find:\nmessage tercet.v1.Vote:\nmessage tercet.v1.Vote.term: 1",
        "tercet find:\ntercet find --all: value",
    );
    let changed = format!("{without_flag}\ntercet find --all:");
    for (today, top, lost) in [
        (without_flag, "`find --all` is gone", 0),
        (without_flag, "`tercet find --all` is gone", 0),
        (without_flag, "`find` is faster, and `read --all` is gone", 1),
        (without_flag, "nothing\n## 0.1.0\n`find --all` is new", 1),
        (changed.as_str(), "nothing", 1),
        (changed.as_str(), "`find --all` takes no value", 0),
        (without_message, "`Vote` is gone", 0),
        (without_message, "`Vote.term` is gone", 1),
    ] {
        let found = unannounced(&released, &parse(today), &format!("# Changelog\n\n## 0.2.0\n\n{top}\n"));
        assert_eq!(found.len(), lost, "{top}: {found:?}");
    }
}

#[test]
fn reasons_are_kept() {
    let row = |reason: &Reason| {
        let facts = vec![
            format!("code={:?}", reason.grpc_code()),
            format!("outcome={:?}", reason.outcome()),
            format!("retry={:?}", reason.retry()),
        ];
        (reason.as_str().to_owned(), facts)
    };
    assert_kept("reasons.txt", &Reason::ALL.iter().map(row).collect());
}

#[test]
fn rpcs_fields_and_enum_values_are_kept() {
    assert_kept("protocol.txt", &protocol());
}

/// Some messages are stored in the log and in the index, so no changelog can excuse this.
#[test]
fn a_number_keeps_its_meaning_or_is_reserved() {
    let today = protocol();
    for (subject, facts) in released("protocol.txt") {
        // Only fields and enum values have a number, as their first fact.
        let Some(number) = facts.first().filter(|fact| fact.parse::<i32>().is_ok()) else { continue };
        let (of_type, _) = subject.rsplit_once('.').expect("a type");
        match (today.get(&subject), today.get(of_type)) {
            (Some(now), _) => assert_eq!(now, &facts, "{subject}"),
            (None, Some(reserved)) => {
                assert!(reserved.contains(number), "{subject} is gone, so reserve {number}")
            }
            (None, None) => {}
        }
    }
}

/// Today's protocol. The facts of a message or an enum are its reserved numbers.
fn protocol() -> Facts {
    let descriptors = FileDescriptorSet::decode(tercet_proto::FILE_DESCRIPTOR_SET).expect("descriptors");
    let side = |name: &str, is_stream: bool, message: &str| {
        format!("{name}={}{}", if is_stream { "stream:" } else { "" }, message.trim_start_matches('.'))
    };
    let mut today = Facts::new();
    for file in &descriptors.file {
        add_types(file.package(), &file.message_type, &file.enum_type, &mut today);
        for service in &file.service {
            for method in &service.method {
                let facts = vec![
                    side("takes", method.client_streaming(), method.input_type()),
                    side("returns", method.server_streaming(), method.output_type()),
                ];
                today.insert(format!("rpc {}.{}.{}", file.package(), service.name(), method.name()), facts);
            }
        }
    }
    today
}

fn add_types(scope: &str, messages: &[DescriptorProto], enums: &[EnumDescriptorProto], facts: &mut Facts) {
    for one in enums {
        let reserved = one.reserved_range.iter().flat_map(|range| range.start()..=range.end());
        facts.insert(
            format!("enum {scope}.{}", one.name()),
            reserved.map(|number| number.to_string()).collect(),
        );
        for value in &one.value {
            facts.insert(
                format!("enum {scope}.{}.{}", one.name(), value.name()),
                vec![value.number().to_string()],
            );
        }
    }
    for message in messages {
        let name = format!("{scope}.{}", message.name());
        let reserved = message.reserved_range.iter().flat_map(|range| range.start()..range.end());
        facts.insert(format!("message {name}"), reserved.map(|number| number.to_string()).collect());
        for field in &message.field {
            facts.insert(format!("message {name}.{}", field.name()), field_facts(message, field));
        }
        add_types(&name, &message.nested_type, &message.enum_type, facts);
    }
}

fn field_facts(message: &DescriptorProto, field: &FieldDescriptorProto) -> Vec<String> {
    let oneof = field.oneof_index.map(|index| &message.oneof_decl[usize::try_from(index).expect("an index")]);
    let label = match oneof {
        _ if field.proto3_optional() => "optional".into(),
        Some(oneof) => format!("oneof={}", oneof.name()),
        None if field.label() == Label::Repeated => "repeated".into(),
        None => "single".into(),
    };
    let kind = match field.type_name() {
        "" => format!("{:?}", field.r#type()).to_lowercase(),
        name => name.trim_start_matches('.').into(),
    };
    vec![field.number().to_string(), label, kind, format!("json={}", field.json_name())]
}
