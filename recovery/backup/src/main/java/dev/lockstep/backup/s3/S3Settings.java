package dev.lockstep.backup.s3;

import dev.lockstep.block.text.TextFile;
import java.io.IOException;
import java.util.Locale;
import java.util.Map;
import java.util.Objects;
import java.util.function.Function;
import org.jspecify.annotations.Nullable;

/// How an S3 server is reached. [#toString] omits the credentials.
///
/// @param endpoint the URL of a private server; null for Amazon S3
/// @param certificates the trusted certificate authorities in PEM; null for those of the JDK
/// @param addressingStyle `virtual` to put the bucket's name in the host name, or `path`. With null or `auto`, only
///     Amazon S3 is addressed by host name
public record S3Settings(
        @Nullable String endpoint,
        String region,
        String accessKey,
        String secretKey,
        @Nullable String sessionToken,
        @Nullable String certificates,
        @Nullable String addressingStyle) {
    /// @throws IllegalArgumentException if a value is malformed
    public S3Settings {
        if (endpoint != null
                && !endpoint.matches("https?://([A-Za-z0-9.-]+|\\[[0-9A-Fa-f:.]+])(:[0-9]{1,5})?(/[\\w.~/-]*)?")) {
            throw new IllegalArgumentException("the S3 endpoint must be a URL such as https://s3.example.com:9000");
        }
        if (addressingStyle != null && !addressingStyle.matches("auto|path|virtual")) {
            throw new IllegalArgumentException("the S3 addressing style must be auto, path or virtual");
        }
        if ("virtual".equals(addressingStyle)
                && endpoint != null
                && endpoint.matches("https?://(\\[.*|[0-9.]+([:/].*)?)")) {
            throw new IllegalArgumentException(
                    "the S3 addressing style virtual needs an endpoint with a host name, not an IP address");
        }
        if (!region.matches("[\\w-]+")) {
            throw new IllegalArgumentException("the S3 region must be a name such as eu-west-1");
        }
        if (secretKey.isEmpty() || !(accessKey + Objects.toString(sessionToken, "")).matches("\\p{Graph}+")) {
            throw new IllegalArgumentException("the S3 credentials are empty or contain invalid characters");
        }
    }

    /// Reads the `AWS_*` variables, and the credentials and configuration files. No metadata service is asked.
    public static S3Settings fromEnvironment(Map<String, String> variables) throws IOException {
        AwsProfile profile = new AwsProfile(variables);
        // The parts of a key must come from one place.
        boolean exported = profile.variable("AWS_ACCESS_KEY_ID") != null;
        Function<String, @Nullable String> credential =
                name -> exported ? profile.variable(name.toUpperCase(Locale.ROOT)) : profile.setting(name);
        String accessKey = credential.apply("aws_access_key_id");
        String secretKey = credential.apply("aws_secret_access_key");
        if (accessKey == null || secretKey == null) {
            throw new IOException(
                    "there are no S3 credentials. Set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or aws_access_key_id and aws_secret_access_key in "
                            + profile.describe());
        }
        String style = profile.value("addressing_style", "AWS_S3_ADDRESSING_STYLE");
        String authorities = profile.value("ca_bundle", "AWS_CA_BUNDLE");
        try {
            return new S3Settings(
                    profile.value("endpoint_url", "AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL"),
                    Objects.requireNonNullElse(
                            profile.value("region", "AWS_REGION", "AWS_DEFAULT_REGION"), "us-east-1"),
                    accessKey,
                    secretKey,
                    credential.apply("aws_session_token"),
                    authorities == null
                            ? null
                            : TextFile.read(profile.path(authorities)).lenientText(),
                    style == null ? null : style.toLowerCase(Locale.ROOT));
        } catch (IllegalArgumentException e) {
            throw new IOException(
                    "%s. Correct the AWS_* variables or %s".formatted(e.getMessage(), profile.describe()), e);
        }
    }

    /// Returns the URL of a bucket, without a final slash and without the scheme's default port.
    public String url(String bucket) {
        String server = endpoint == null
                ? "https://s3.%s.amazonaws.com%s".formatted(region, region.startsWith("cn-") ? ".cn" : "")
                : endpoint.replaceFirst(endpoint.startsWith("https:") ? ":443(?=/|$)" : ":80(?=/|$)", "")
                        .replaceFirst("/+$", "");
        // Amazon's certificate does not cover a bucket name with dots.
        boolean virtual = "virtual".equals(addressingStyle)
                || (!"path".equals(addressingStyle) && endpoint == null && !bucket.contains("."));
        return virtual ? server.replace("://", "://" + bucket + ".") : server + "/" + bucket;
    }

    /// Removes the credentials from a server's message.
    String redact(String message) {
        String clean = message.replace(secretKey, "***").replace(accessKey, "***");
        return sessionToken == null ? clean : clean.replace(sessionToken, "***");
    }

    @Override
    public String toString() {
        return "%s in %s".formatted(Objects.requireNonNullElse(endpoint, "Amazon S3"), region);
    }
}
