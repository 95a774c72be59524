package dev.lockstep.backup.s3;

import com.github.davidmoten.aws.lw.client.xml.XmlElement;
import dev.lockstep.backup.s3.S3Transport.Request;
import java.io.IOException;
import java.util.regex.Pattern;

/// A server's rejection of a request. The message has the server's text, the cause and the remedy.
public final class S3Exception extends IOException {
    private static final long serialVersionUID = 1L;

    /// The cause and remedy for a server that cannot exclude a second writer.
    public static final String NEEDS_CONDITIONS =
            "conditional writes (If-Match and If-None-Match), so two writers could damage the repository. Use another server, on Ceph a bucket without versioning, or back up to a directory and copy that to the bucket";

    private static final int TEXT_CHARS_MAX = 300;

    /// Servers share no error code for a retention lock.
    private static final Pattern RETENTION =
            Pattern.compile("(?i)object ?lock|\\bWORM\\b|retention ?(period|policy)|legal hold");

    /// The rejections with which a command can continue.
    public enum Kind {
        /// The credentials are valid, but a policy, a retention lock or the server's features rule the request out.
        FORBIDDEN,
        /// The object is in an archive storage class.
        ARCHIVED,
        OTHER
    }

    private record Diagnosis(Kind kind, String remedy) {}

    private final Kind kind;

    private S3Exception(Kind kind, String message) {
        super(message);
        this.kind = kind;
    }

    /// Throws this exception unless it is of the kind that the caller handles.
    public void rethrowUnless(Kind handled) throws S3Exception {
        if (kind != handled) {
            throw this;
        }
    }

    /// @param failed the start of the message, with the operation and the object
    static S3Exception of(String failed, Request request, Reply reply, S3Settings settings) {
        XmlElement body = reply.xml();
        String text = settings.redact(Reply.text(body, "Code") + " " + Reply.text(body, "Message"))
                .replaceAll("[\\s\\p{Cntrl}]+", " ")
                .strip()
                .replaceFirst("\\.$", "");
        String region = reply.headers().getOrDefault("x-amz-bucket-region", Reply.text(body, "Region"));
        Diagnosis diagnosis =
                reply.status() <= 400 && region.matches("[\\w-]{1,64}") && !region.equals(settings.region())
                        ? other("Set AWS_REGION to " + region)
                        : diagnose(request, reply.status(), Reply.text(body, "Code"), text, settings);
        return new S3Exception(
                diagnosis.kind(),
                "%sthe server replied %d%s. %s"
                        .formatted(
                                failed,
                                reply.status(),
                                text.isEmpty() ? "" : " " + text.substring(0, Math.min(TEXT_CHARS_MAX, text.length())),
                                diagnosis.remedy()));
    }

    private static Diagnosis diagnose(Request request, int status, String code, String text, S3Settings settings) {
        String renew = "Renew the credentials, and set a cluster's schedule again with them";
        return switch (code) {
            case "NoSuchBucket" -> other("Create the bucket, or correct its name");
            case "NoSuchUpload" ->
                other("A lifecycle rule or another backup command has aborted the upload; run the backup again");
            case "RequestTimeTooSkewed" -> other("Correct this host's clock");
            case "SignatureDoesNotMatch" ->
                other("The secret key is wrong, or a proxy changes the requests; correct AWS_SECRET_ACCESS_KEY");
            case "ExpiredToken", "TokenRefreshRequired" -> other("The session token has expired. " + renew);
            case "InvalidAccessKeyId", "InvalidToken", "InvalidTokenId" ->
                other(
                        settings.sessionToken() == null
                                ? "The server does not know the access key; correct AWS_ACCESS_KEY_ID or the endpoint, or add the key's AWS_SESSION_TOKEN"
                                : "The session token is invalid or has expired. " + renew);
            case "InvalidObjectState" ->
                new Diagnosis(
                        Kind.ARCHIVED,
                        "The object is archived; retrieve it with `aws s3api restore-object`, or exclude it from the bucket's lifecycle rule");
            case "QuotaExceeded", "XMinioAdminBucketQuotaExceeded", "XMinioStorageFull", "InsufficientCapacity" ->
                other("The bucket or the server is full; free space, or raise the quota");
            case "AccountProblem", "AllAccessDisabled", "UserSuspended" ->
                other("The account is suspended; contact the provider");
            case "SecondLevelDomainForbidden", "PathStyleDomainForbidden", "VirtualHostDomainRequired" ->
                other("Set AWS_S3_ADDRESSING_STYLE to virtual");
            case "SlowDown" -> other("The server limits the request rate; try again later");
            case "BadDigest", "XAmzContentSHA256Mismatch" ->
                other("The data was changed on its way; check the network and any proxy");
            default -> diagnoseByStatus(request, code.equals("NotImplemented") ? 501 : status, text, settings);
        };
    }

    private static Diagnosis diagnoseByStatus(Request request, int status, String text, S3Settings settings) {
        if (status == 501) {
            return new Diagnosis(
                    Kind.FORBIDDEN,
                    "The server does not support "
                            + (request.isConditionalWrite() ? NEEDS_CONDITIONS : "this request"));
        }
        if (RETENTION.matcher(text).find()) {
            return new Diagnosis(
                    Kind.FORBIDDEN,
                    request.method().equals("DELETE")
                            ? "A retention lock protects the object; prune again when the lock has ended"
                            : "A retention lock prevents the write; use a bucket that locks versions, since manifest.json and lock must be replaced");
        }
        if (text.contains("kms:") || text.startsWith("KMS.")) {
            return other(
                    "The bucket's KMS key cannot be used; enable it, and allow kms:GenerateDataKey and kms:Decrypt");
        }
        return switch (status) {
            case 401 -> other("The server does not accept the access key; correct or renew it");
            case 403 ->
                new Diagnosis(
                        Kind.FORBIDDEN,
                        "The policies of the user and the bucket must allow " + permission(request)
                                + (settings.sessionToken() == null
                                        ? ""
                                        : ". Some servers also reply so when the session token has expired"));
            default -> other("Check the server, " + settings);
        };
    }

    private static String permission(Request request) {
        return switch (request.method()) {
            case "PUT", "POST" -> "s3:PutObject";
            case "DELETE" -> request.query().isEmpty() ? "s3:DeleteObject" : "s3:AbortMultipartUpload";
            default ->
                !request.key().isEmpty()
                        ? "s3:GetObject, and s3:ListBucket if the object does not exist"
                        : request.query().containsKey("uploads") ? "s3:ListBucketMultipartUploads" : "s3:ListBucket";
        };
    }

    private static Diagnosis other(String remedy) {
        return new Diagnosis(Kind.OTHER, remedy);
    }
}
