package dev.lockstep.qmp;

/// Selects a volume on the monitor of a host, as `NAME` or `NAME@ID`.
///
/// @param id empty to select whichever volume has the name
public record VolumeSelector(String name, String id) {
    public static VolumeSelector parse(String text) {
        int at = text.indexOf('@');
        return at < 0
                ? new VolumeSelector(text, "")
                : new VolumeSelector(text.substring(0, at), text.substring(at + 1));
    }

    @Override
    public String toString() {
        return id.isEmpty() ? name : name + "@" + id;
    }
}
