package dev.lockstep.cluster.schedule;

import dev.lockstep.cluster.catalog.Catalog;
import dev.lockstep.cluster.catalog.Names;
import java.util.Locale;
import java.util.Objects;
import java.util.Optional;
import org.jspecify.annotations.Nullable;

/// What a schedule applies to.
///
/// @param name the name of the volume or guest; empty if the target is all of them
public record Target(Type type, String name) {
    /// Each guest, and each writable volume without a guest, unless it has a schedule of its own. It includes later
    /// ones.
    public static final Target ALL = new Target(Type.ALL, "");

    /// The names are stored in the catalog.
    public enum Type {
        VOLUME,
        GUEST,
        ALL;

        @Override
        public String toString() {
            return name().toLowerCase(Locale.ROOT);
        }
    }

    public Target {
        Objects.requireNonNull(type);
        Objects.requireNonNull(name);
    }

    /// Returns the target of a command: a volume, a guest, or else [#ALL].
    public static Target of(@Nullable String volume, @Nullable String guest) {
        if (volume != null && guest != null) {
            throw new IllegalArgumentException("a schedule applies to a volume or to a guest, not to both");
        }
        return volume != null ? volume(volume) : guest != null ? guest(guest) : ALL;
    }

    public static Target volume(String name) {
        return new Target(Type.VOLUME, name);
    }

    public static Target guest(String name) {
        return new Target(Type.GUEST, name);
    }

    /// Whether a volume is this target or a part of it.
    public boolean includes(Catalog catalog, String volume) {
        return switch (type) {
            case ALL -> true;
            case VOLUME -> name.equals(volume);
            case GUEST -> catalog.guestOf(volume).equals(Optional.of(name));
        };
    }

    /// Returns the end of its keys in the catalog.
    String key() {
        return type + "/" + name;
    }

    /// Returns a phrase for messages, such as `the volume 'vm1'`.
    @Override
    public String toString() {
        return type == Type.ALL ? "all guests and volumes" : "the %s %s".formatted(type, Names.quote(name));
    }
}
