package dev.lockstep.colo.volume;

import java.util.regex.Matcher;
import java.util.regex.Pattern;
import org.jspecify.annotations.Nullable;

/// The export name under which a mount uses a disk: `DISK/mount/ID`, or `DISK/force/ID`.
///
/// The first request of a mount acquires the volume, even a read, and is rejected if the volume is in use. Its ID stays
/// bound to that [ClientGroup] until a clean disconnect, so a deposed mount cannot take the volume back, from any
/// process.
///
/// @param id identifies the mount on its host
/// @param force whether to take the volume from another host that is writing
public record MountName(String disk, String id, boolean force) {
    private static final Pattern FORMAT = Pattern.compile("([^/]+)/(mount|force)/([\\w-]{1,64})");

    /// Returns null for another name.
    static @Nullable MountName parse(String export) {
        Matcher fields = FORMAT.matcher(export);
        return fields.matches()
                ? new MountName(
                        fields.group(1), fields.group(3), fields.group(2).equals("force"))
                : null;
    }

    public String format() {
        return "%s/%s/%s".formatted(disk, force ? "force" : "mount", id);
    }
}
