package dev.lockstep.cli.common;

import java.util.ArrayList;
import java.util.LinkedHashMap;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.stream.Collectors;
import tools.jackson.databind.JsonNode;

/// Formats the result of a monitor command as text: a table for a list of objects, one line per
/// member for an object, and nothing for an empty result.
public final class AnswerTable {
    /// The widest table, in characters. Wider results are printed with one line per member.
    private static final int WIDTH_MAX = 120;

    private AnswerTable() {}

    public static String of(JsonNode answer) {
        if (!answer.isArray()) {
            return answer.isObject() ? lines(flat(answer)) : answer.asString("null");
        }
        List<Map<String, String>> rows = new ArrayList<>();
        answer.forEach(row -> rows.add(flat(row)));
        String table = table(rows);
        boolean wide = table.lines().anyMatch(line -> line.length() > WIDTH_MAX);
        return wide ? rows.stream().map(AnswerTable::lines).collect(Collectors.joining("\n\n")) : table;
    }

    /// Formats a list of objects as a table of any width.
    public static String table(JsonNode list) {
        return table(list.valueStream().map(AnswerTable::flat).toList());
    }

    /// Returns the scalar values of a tree by dotted path. List elements are numbered.
    private static Map<String, String> flat(JsonNode node) {
        Map<String, String> values = new LinkedHashMap<>();
        flatten("", node, values);
        return values;
    }

    private static void flatten(String path, JsonNode node, Map<String, String> values) {
        if (node.isValueNode()) {
            values.put(path, node.asString("null"));
            return;
        }
        String prefix = path.isEmpty() ? "" : path + ".";
        if (node.isArray()) {
            for (int index = 0; index < node.size(); index++) {
                flatten(prefix + index, node.get(index), values);
            }
        }
        node.properties().forEach(member -> flatten(prefix + member.getKey(), member.getValue(), values));
    }

    private static String lines(Map<String, String> values) {
        int width = values.keySet().stream().mapToInt(String::length).max().orElse(0);
        return values.entrySet().stream()
                .map(value -> padded(value.getKey(), width) + "  " + value.getValue())
                .collect(Collectors.joining("\n"));
    }

    private static String table(List<Map<String, String>> rows) {
        Set<String> columns = new LinkedHashSet<>();
        rows.forEach(row -> columns.addAll(row.keySet()));
        List<String> lines = new ArrayList<>();
        Map<String, Integer> widths = new LinkedHashMap<>();
        for (String column : columns) {
            int widest = rows.stream()
                    .mapToInt(row -> row.getOrDefault(column, "").length())
                    .max()
                    .orElse(0);
            widths.put(column, Math.max(column.length(), widest));
        }
        lines.add(line(widths, columns.stream().collect(Collectors.toMap(c -> c, c -> c))));
        rows.forEach(row -> lines.add(line(widths, row)));
        return rows.isEmpty() ? "" : String.join("\n", lines);
    }

    private static String line(Map<String, Integer> widths, Map<String, String> row) {
        return widths.entrySet().stream()
                .map(column -> padded(row.getOrDefault(column.getKey(), ""), column.getValue()))
                .collect(Collectors.joining("  "))
                .stripTrailing();
    }

    private static String padded(String text, int width) {
        return text + " ".repeat(width - text.length());
    }
}
