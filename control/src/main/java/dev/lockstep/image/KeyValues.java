package dev.lockstep.image;

import dev.lockstep.block.open.Option;
import dev.lockstep.block.open.Options;
import dev.lockstep.qmp.Json;
import java.util.ArrayList;
import java.util.List;

/// Parses `key=value,key.part=value`. A comma in a value is written twice, and the last value of a
/// key wins. `key` alone means on, and `nokey` off.
public final class KeyValues {
    private static final String NOT = "no";

    private KeyValues() {}

    /// Parses a list.
    ///
    /// @throws IllegalArgumentException if it is invalid
    public static Options parse(String text) {
        return parse(text, "");
    }

    /// Parses a list whose first item may be a bare value for `firstKey`, unless that is empty.
    ///
    /// @throws IllegalArgumentException if it is invalid
    public static Options parse(String text, String firstKey) {
        Json.checkValueCount(text);
        Options.Builder tree = new Options.Builder(Options.EMPTY);
        String impliedKey = firstKey;
        for (String part : parts(text)) {
            int equals = part.indexOf('=');
            if (equals >= 0) {
                tree.put(part.substring(0, equals), new Option.Text(part.substring(equals + 1)));
            } else if (!impliedKey.isEmpty()) {
                tree.put(impliedKey, new Option.Text(part));
            } else if (part.startsWith(NOT)) {
                tree.put(part.substring(NOT.length()), new Option.Text("off"));
            } else {
                tree.put(part, new Option.Text("on"));
            }
            impliedKey = "";
        }
        return tree.build();
    }

    private static List<String> parts(String text) {
        List<String> parts = new ArrayList<>();
        StringBuilder part = new StringBuilder();
        for (int at = 0; at < text.length(); at++) {
            char c = text.charAt(at);
            if (c != ',') {
                part.append(c);
            } else if (at + 1 < text.length() && text.charAt(at + 1) == ',') {
                part.append(c);
                at++;
            } else {
                parts.add(part.toString());
                part.setLength(0);
            }
        }
        if (!part.isEmpty()) {
            parts.add(part.toString());
        }
        return parts;
    }
}
