package dev.lockstep.cli.common;

import dev.lockstep.colo.Disks.Disk;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import java.util.regex.Matcher;
import java.util.regex.Pattern;

/// The syntax of `--disk`, which the pair and the agent share: `[NAME[:FORMAT]=]IMAGE`.
public final class DiskArgument {
    private static final Pattern NAMED = Pattern.compile("([A-Za-z0-9][A-Za-z0-9._-]{0,63})(?::([a-z0-9_-]+))?=(.*)");

    private DiskArgument() {}

    /// Parses one argument. If a file has exactly that name, the argument is that file.
    static Disk parse(String text) {
        if (text.isEmpty()) {
            throw new IllegalArgumentException("an empty path names no file");
        }
        Matcher named = NAMED.matcher(text);
        return named.matches() && !Files.exists(Path.of(text))
                ? new Disk(named.group(1), named.group(3), named.group(2))
                : new Disk("", text, null);
    }

    /// Applies the `-f` options to the disks that specify no format.
    ///
    /// @param formats none, one for all disks, or one for each
    public static List<Disk> withFormats(List<Disk> disks, List<String> formats) {
        if (formats.size() > 1 && formats.size() != disks.size()) {
            throw new UsageError("%d disks and %d formats: pass -f once for all, or once for each disk"
                    .formatted(disks.size(), formats.size()));
        }
        List<Disk> result = new ArrayList<>();
        for (Disk disk : disks) {
            String format = disk.format() != null || formats.isEmpty()
                    ? disk.format()
                    : formats.get(result.size() % formats.size());
            result.add(new Disk(disk.name(), disk.image(), format));
        }
        return result;
    }
}
