package dev.lockstep.colo.protocol;

import dev.lockstep.block.encryption.DiskEncryption;
import dev.lockstep.block.encryption.EncryptionKey;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import org.jspecify.annotations.Nullable;

/// Names the key of a volume in the messages between its hosts, so that only hosts with the same key work together.
///
/// It follows the volume's name, as in `vm1 key=0123abcd`. A release without encryption therefore rejects the volume
/// as another one.
///
/// @param id the [EncryptionKey#id]; empty if the volume is not encrypted
public record KeyTag(String id) {
    /// The tag of a volume that is not encrypted.
    public static final KeyTag NONE = new KeyTag("");

    private static final Pattern TAG = Pattern.compile(" key=(\\w+)");

    public static KeyTag of(@Nullable EncryptionKey key) {
        return key == null ? NONE : new KeyTag(key.id());
    }

    /// Returns the tag in a name that another host has sent.
    public static KeyTag in(String name) {
        Matcher tag = TAG.matcher(name);
        return tag.find() ? new KeyTag(tag.group(1)) : NONE;
    }

    /// Returns a volume's name with this tag.
    public String appendTo(String name) {
        return id.isEmpty() ? name : name + " key=" + id;
    }

    /// Returns by how many bytes a stored disk is larger than the client's.
    public int headerBytes() {
        return id.isEmpty() ? 0 : DiskEncryption.HEADER_BYTES;
    }

    /// Describes another host's differing tag, as the predicate of a sentence.
    public String describeOther(KeyTag theirs) {
        String difference = id.isEmpty()
                ? "has an encryption key, and this host has none"
                : theirs.id.isEmpty() ? "has no encryption key" : "has another encryption key";
        return difference + "; give every host the same --key-file";
    }
}
