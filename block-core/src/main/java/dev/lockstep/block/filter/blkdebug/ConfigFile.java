package dev.lockstep.block.filter.blkdebug;

import dev.lockstep.block.open.Option;
import dev.lockstep.block.open.Options;
import dev.lockstep.block.text.TextFile;
import dev.lockstep.block.text.TextFile.Line;
import java.io.IOException;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.regex.Matcher;
import java.util.regex.Pattern;

/// Reads a blkdebug rules file, in the syntax of QEMU's configuration files: section names in
/// brackets, followed by lines with a key and a quoted value. `#` starts a comment.
///
///     [inject-error]
///     event = "cluster_alloc"
///     errno = "28"
final class ConfigFile {
    private static final String COMMENT = "\\s*(?:[#;].*)?";
    private static final Pattern SECTION = Pattern.compile("\\[\\s*([\\w-]+)(?: \"[^\"]*\")?\\s*]" + COMMENT);
    private static final Pattern LINE = Pattern.compile("([\\w-]+)\\s*=\\s*\"([^\"]*)\"" + COMMENT);

    private ConfigFile() {}

    /// Returns the `inject-error` and `set-state` sections as lists of option trees.
    ///
    /// @throws IllegalArgumentException if the file cannot be read or parsed
    static Options read(String name) {
        Map<String, List<Options>> sections = new LinkedHashMap<>();
        List<Options> section = List.of();
        for (Line line : lines(name)) {
            String text = line.text().replace('\u00a0', ' ');
            Matcher head = SECTION.matcher(text);
            Matcher pair = LINE.matcher(text);
            if (head.matches()) {
                section = sections.computeIfAbsent(head.group(1), _ -> new ArrayList<>());
                section.add(Options.EMPTY);
            } else if (pair.matches() && !section.isEmpty()) {
                section.add(section.removeLast().with(pair.group(1), pair.group(2)));
            } else {
                throw new IllegalArgumentException(line.locate(("'%s' is not a rule; expected [inject-error] or"
                                + " [set-state], followed by lines such as: event = \"write_aio\"")
                        .formatted(text)));
            }
        }
        Options tree = Options.EMPTY;
        for (var each : sections.entrySet()) {
            tree = tree.with(each.getKey(), new Option.Items(List.copyOf(each.getValue())));
        }
        return tree;
    }

    private static List<Line> lines(String name) {
        try {
            return TextFile.read(Path.of(name)).statements("#", ";");
        } catch (IOException e) {
            throw new IllegalArgumentException(e.getMessage(), e);
        }
    }
}
