package dev.lockstep.block.http;

import java.time.Instant;
import java.util.ArrayList;
import java.util.List;

/// The evidence for the content of a file on a web server.
///
/// @param modifiedSeconds the `Last-Modified` time since 1970, or 0 if it is unknown
/// @param head the CRC-32C of the first 8 KiB
/// @param etag empty if it is unknown
public record HttpFileVersion(long size, long modifiedSeconds, long head, String etag) {
    /// Returns whether the ETag or the time is known.
    public boolean hasValidator() {
        return !etag.isEmpty() || modifiedSeconds != 0;
    }

    /// Returns this version with only its size and first block.
    public HttpFileVersion withoutValidators() {
        return new HttpFileVersion(size, 0, head, "");
    }

    /// Describes what shows that `found` is another version, or returns an empty text.
    ///
    /// One equal validator is enough: mirrors compute their own ETags, and an upload to S3 sets a new time.
    public String differences(HttpFileVersion found) {
        boolean isSameEtag = !etag.isEmpty() && etag.equals(found.etag);
        boolean isSameTime = modifiedSeconds != 0 && modifiedSeconds == found.modifiedSeconds;
        List<String> differences = new ArrayList<>();
        if (size != found.size) {
            differences.add("the size is %s bytes instead of %s".formatted(found.size, size));
        }
        if (head != found.head) {
            differences.add("the first block differs");
        }
        if (hasValidator() && !isSameEtag && !isSameTime) {
            differences.add("it has %s instead of %s".formatted(found.validators(), validators()));
        }
        return String.join("; ", differences);
    }

    private String validators() {
        return (etag.isEmpty() ? "no ETag" : "ETag " + etag)
                + (modifiedSeconds == 0 ? " and no time" : " and time " + Instant.ofEpochSecond(modifiedSeconds));
    }
}
