package dev.lockstep.backup.s3;

import java.io.IOException;
import java.io.OutputStream;
import java.security.DigestOutputStream;
import java.security.MessageDigest;
import java.security.NoSuchAlgorithmException;
import java.util.HexFormat;

/// The body of a request, which can be sent repeatedly.
///
/// @hidden
public record Payload(long length, Writer writer) {
    static final Payload EMPTY = of(new byte[0]);

    /// Writes the bytes of a payload.
    public interface Writer {
        void writeTo(OutputStream out) throws IOException;
    }

    public static Payload of(byte[] bytes) {
        return new Payload(bytes.length, out -> out.write(bytes));
    }

    String sha256() throws IOException {
        try {
            MessageDigest digest = MessageDigest.getInstance("SHA-256");
            writer.writeTo(new DigestOutputStream(OutputStream.nullOutputStream(), digest));
            return HexFormat.of().formatHex(digest.digest());
        } catch (NoSuchAlgorithmException e) {
            throw new IllegalStateException(e);
        }
    }
}
