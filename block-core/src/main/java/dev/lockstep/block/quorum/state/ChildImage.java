package dev.lockstep.block.quorum.state;

import dev.lockstep.block.file.FileVersion;
import java.nio.charset.StandardCharsets;
import java.util.UUID;

/// What a quorum recognises a child's image by.
///
/// @param place its absolute path, or its name
/// @param version has a time only while the image is not in use
public record ChildImage(String place, FileVersion version) {
    /// Whether `found` is this image, modified or not. The place decides if either has no identity.
    public boolean isSame(ChildImage found) {
        return version.compare(found.version) == FileVersion.Change.UNKNOWN
                ? place.equals(found.place)
                : version.hasIdentityOf(found.version);
    }

    public boolean hasFileNameOf(ChildImage other) {
        return place.endsWith(other.place.replaceFirst(".*/", "/"));
    }

    /// Returns a hash of the identity, or else of the place. It is stored.
    public long digest() {
        String text = version.identity().isEmpty() ? "disk " + place : version.identity();
        return UUID.nameUUIDFromBytes(text.getBytes(StandardCharsets.UTF_8)).getLeastSignificantBits();
    }
}
