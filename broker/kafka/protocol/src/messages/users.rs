//! Users' SCRAM credentials (KIP-554).

use bytes::Bytes;

use crate::Code;

structures! {
    DescribeUserScramCredentialsRequest { users: Option<Vec<UserName>>, }
    UserName { name: String, }
    DescribeUserScramCredentialsResponse { throttle_time_ms: i32, error_code: Code, error_message: Option<String>, results: Vec<DescribedUser>, }
    DescribedUser { user: String, error_code: Code, error_message: Option<String>, credential_infos: Vec<CredentialInfo>, }
    CredentialInfo { mechanism: i8, iterations: i32, }

    AlterUserScramCredentialsRequest { deletions: Vec<ScramDeletion>, upsertions: Vec<ScramUpsertion>, }
    ScramDeletion { name: String, mechanism: i8, }
    ScramUpsertion { name: String, mechanism: i8, iterations: i32, salt: Bytes, salted_password: Bytes, }
    AlterUserScramCredentialsResponse { throttle_time_ms: i32, results: Vec<AlteredUser>, }
    AlteredUser { user: String, error_code: Code, error_message: Option<String>, }
}
