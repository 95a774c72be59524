package dev.lockstep.backup.s3;

import java.io.IOException;
import java.io.OutputStream;
import java.security.DigestOutputStream;
import java.security.MessageDigest;
import java.security.NoSuchAlgorithmException;

/// The body of a request, which can be sent repeatedly.
public record Payload(long length, Writer writer) {
    static final Payload EMPTY = of(new byte[0]);

    /// Writes the bytes of a payload.
    public interface Writer {
        void writeTo(OutputStream out) throws IOException;
    }

    public static Payload of(byte[] bytes) {
        return new Payload(bytes.length, out -> out.write(bytes));
    }

    byte[] digest(String algorithm) throws IOException {
        try {
            MessageDigest digest = MessageDigest.getInstance(algorithm);
            writer.writeTo(new DigestOutputStream(OutputStream.nullOutputStream(), digest));
            return digest.digest();
        } catch (NoSuchAlgorithmException e) {
            throw new IllegalStateException(e);
        }
    }
}
