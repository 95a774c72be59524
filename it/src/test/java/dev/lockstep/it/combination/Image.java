package dev.lockstep.it.combination;

import static dev.lockstep.it.combination.Dimension.CACHE;
import static dev.lockstep.it.combination.Dimension.COPY_ON_READ;
import static dev.lockstep.it.combination.Dimension.DETECT_ZEROES;
import static dev.lockstep.it.combination.Dimension.DISCARD;

import java.util.List;
import tools.jackson.databind.node.ObjectNode;

/// A stored disk, as a user names it.
///
/// @param name its file name, or a `json:` name if it needs options
/// @param node the options that open it
/// @param portable whether QEMU can open it and its backing chain
record Image(String name, ObjectNode node, boolean portable) {
    static Image of(ObjectNode node, boolean portable) {
        return new Image("json:" + node, node, portable);
    }

    String format() {
        return node.get("driver").asString();
    }

    /// Returns the arguments that open the image in `img`.
    String arguments() {
        return "%s -f %s %s".formatted(Cli.SECRET, format(), name);
    }

    /// Returns the node's options together with those of the case.
    ObjectNode tuned(Case chosen) {
        ObjectNode tuned = node.deepCopy();
        for (Dimension option : List.of(DISCARD, DETECT_ZEROES)) {
            if (!chosen.is(option, "default")) {
                tuned.put(Dimension.label(option), chosen.get(option));
            }
        }
        if (chosen.is(CACHE, "none", "directsync", "unsafe")) {
            tuned.putObject("cache").put(chosen.is(CACHE, "unsafe") ? "no-flush" : "direct", true);
        }
        return tuned;
    }

    /// Returns the options that the guest's view of the image has.
    ObjectNode served(Case chosen, String nodeName) {
        ObjectNode tuned = nodeName.isEmpty() ? tuned(chosen) : tuned(chosen).put("node-name", nodeName);
        return chosen.is(COPY_ON_READ, "on")
                ? of(Cli.json("{'driver':'copy-on-read','file':%s}", tuned), portable)
                        .tuned(chosen)
                : tuned;
    }
}
