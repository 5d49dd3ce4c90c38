//! Server reflection at the client port: its services, and every type that their answers and refusals carry.
//!
//! Invariant: the list has only services that this port serves.

use prost::Message;
use prost_types::FileDescriptorSet;
use tercet_proto::health::health_server;
use tercet_proto::v1::{admin_server, ledger_server};
use tonic_reflection::pb;
use tonic_reflection::server::{Builder, Error};

const SERVICES: [&str; 5] = [
    ledger_server::SERVICE_NAME,
    admin_server::SERVICE_NAME,
    health_server::SERVICE_NAME,
    pb::v1::server_reflection_server::SERVICE_NAME,
    pb::v1alpha::server_reflection_server::SERVICE_NAME,
];

/// The types of `google.rpc`, under the paths by which clients know these files. tonic-types leaves out the folder.
fn error_details() -> Result<FileDescriptorSet, Error> {
    let mut set = FileDescriptorSet::decode(tonic_types::pb::FILE_DESCRIPTOR_SET)?;
    for file in set.file.iter_mut().filter(|file| !file.name().contains('/')) {
        file.name = Some(format!("google/rpc/{}", file.name()));
    }
    Ok(set)
}

/// Describes the services of the client port.
pub(super) fn builder() -> Result<Builder<'static>, Error> {
    let builder = Builder::configure()
        .register_encoded_file_descriptor_set(tercet_proto::FILE_DESCRIPTOR_SET)
        .register_encoded_file_descriptor_set(tercet_proto::health::FILE_DESCRIPTOR_SET)
        .register_encoded_file_descriptor_set(pb::v1::FILE_DESCRIPTOR_SET)
        .register_encoded_file_descriptor_set(pb::v1alpha::FILE_DESCRIPTOR_SET)
        .register_file_descriptor_set(error_details()?);
    Ok(SERVICES.into_iter().fold(builder, Builder::with_service_name))
}

#[cfg(test)]
mod tests {
    use futures::StreamExt;
    use pb::v1::ServerReflectionRequest;
    use pb::v1::server_reflection_client::ServerReflectionClient;
    use pb::v1::server_reflection_request::MessageRequest;
    use pb::v1::server_reflection_response::MessageResponse;
    use tercet_proto::reason::Reason;
    use tercet_proto::refusal::Refusal;

    use super::*;

    async fn ask(question: MessageRequest) -> MessageResponse {
        let service = builder().and_then(Builder::build_v1).expect("descriptors");
        let request = ServerReflectionRequest { host: String::new(), message_request: Some(question) };
        let answers = ServerReflectionClient::new(service)
            .server_reflection_info(futures::stream::iter([request]))
            .await;
        let answer = answers.expect("a stream").into_inner().next().await.expect("an answer");
        answer.expect("it is known").message_response.expect("a content")
    }

    #[tokio::test]
    async fn the_details_of_refusals_are_described_and_the_peers_service_is_not_listed() {
        let status = Refusal::new(Reason::KeyInvalid, "key", "why").into_status();
        let details = tonic_types::pb::Status::decode(status.details()).expect("details").details;
        assert_eq!(details.len(), 2);
        for detail in details {
            let (_, name) = detail.type_url.rsplit_once('/').expect("a type");
            let answer = ask(MessageRequest::FileContainingSymbol(name.to_owned())).await;
            let MessageResponse::FileDescriptorResponse(found) = answer else { panic!("{name}: {answer:?}") };
            let file =
                prost_types::FileDescriptorProto::decode(&*found.file_descriptor_proto[0]).expect("a file");
            assert_eq!(file.name(), "google/rpc/error_details.proto");
            for import in file.dependency {
                let answer = ask(MessageRequest::FileByFilename(import)).await;
                assert!(matches!(answer, MessageResponse::FileDescriptorResponse(_)), "{answer:?}");
            }
        }
        let answer = ask(MessageRequest::ListServices(String::new())).await;
        let MessageResponse::ListServicesResponse(list) = answer else { panic!("{answer:?}") };
        let ours = list.service.iter().filter_map(|service| service.name.strip_prefix("tercet.v1."));
        assert_eq!(ours.collect::<Vec<_>>(), ["Ledger", "Admin"]);
    }
}
