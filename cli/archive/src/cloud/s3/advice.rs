//! Explains in a few words why S3 has rejected a request, and what to do next.

use http::StatusCode;

use crate::cloud::{bucket::BucketAction, rejection::CloudErrorResponse};

pub(super) fn explain(rejection: &CloudErrorResponse, action: BucketAction) -> Option<String> {
    let code = rejection.code.as_str();
    let wrong_region = matches!(
        code,
        "PermanentRedirect" | "AuthorizationHeaderMalformed" | "IllegalLocationConstraintException"
    ) || rejection.status.is_redirection();
    if wrong_region {
        return Some(match &rejection.region {
            Some(region) => format!("the bucket is in the region {region}: set AWS_REGION={region}"),
            None => format!(
                "it answers {rejection}; set AWS_REGION to the region of the bucket, or try --virtual-hosted"
            ),
        });
    }
    let advice = match code {
        "NoSuchBucket" => "there is no such bucket: create it, or check the URL and the endpoint",
        "InvalidAccessKeyId" | "XAdminUserNotFound" => {
            "the access key is unknown: check AWS_ACCESS_KEY_ID and the endpoint"
        }
        "SignatureDoesNotMatch" => "the secret key is wrong: check AWS_SECRET_ACCESS_KEY",
        "ExpiredToken" | "ExpiredTokenException" | "TokenRefreshRequired" | "InvalidToken" => {
            "the credentials have expired: renew them"
        }
        "RequestTimeTooSkewed" => "its clock differs from the clock of this host: correct the clock",
        "QuotaExceeded" | "XMinioStorageFull" | "InsufficientStorage" => "it is full: make room",
        _ if rejection.status == StatusCode::INSUFFICIENT_STORAGE => "it is full: make room",
        // The same code stands for a missing permission, a bucket policy and a KMS key. Only the message tells them apart.
        "AccessDenied" | "AllAccessDisabled" => {
            return Some(format!(
                "access is denied: it answers {rejection}; {}",
                required_permission(action)
            ));
        }
        "SecondLevelDomainForbidden" | "PathStyleDomainForbidden" | "VirtualHostDomainRequired" => {
            return Some(format!("it answers {rejection}; give --virtual-hosted"));
        }
        _ if code.starts_with("KMS.") => {
            return Some(format!(
                "it answers {rejection}; check the KMS key, its state and its policy"
            ));
        }
        _ => return None,
    };
    Some(advice.to_owned())
}

fn required_permission(action: BucketAction) -> &'static str {
    match action {
        BucketAction::List => "this needs s3:ListBucket",
        BucketAction::Read => "this needs s3:GetObject, and with a KMS key kms:Decrypt",
        BucketAction::Write => {
            "this needs s3:PutObject, with a KMS key kms:GenerateDataKey, and --sse if the bucket's policy requires encryption"
        }
        BucketAction::Delete => "--keep needs s3:DeleteObject",
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cloud::rejection::tests::rejection;

    #[test]
    fn advice_fits_the_refusal_and_the_request() {
        for (status, body, action, expected) in [
            (404, "<Code>NoSuchBucket</Code>", BucketAction::List, "create it"),
            (
                403,
                "<Code>SignatureDoesNotMatch</Code>",
                BucketAction::List,
                "AWS_SECRET_ACCESS_KEY",
            ),
            (
                400,
                "<Code>AuthorizationHeaderMalformed</Code><Region>eu-1</Region>",
                BucketAction::List,
                "AWS_REGION=eu-1",
            ),
            (301, "", BucketAction::List, "AWS_REGION"),
            (
                403,
                "<Code>AccessDenied</Code>",
                BucketAction::List,
                "s3:ListBucket",
            ),
            (
                403,
                "<Code>AccessDenied</Code><Message>why</Message>",
                BucketAction::Read,
                "why; this needs s3:GetObject",
            ),
            (
                400,
                "<Code>KMS.DisabledException</Code><Message>why</Message>",
                BucketAction::Write,
                "why; check the KMS key",
            ),
        ] {
            let found = explain(&rejection(status, body), action).unwrap();
            assert!(found.contains(expected), "{body}: {found}");
        }
    }
}
