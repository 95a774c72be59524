package dev.lockstep.it.project;

import static java.util.stream.Collectors.groupingBy;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayDeque;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Queue;
import java.util.regex.Pattern;

/// The references between packages, as their sources show them. ArchUnit reads class files, in which it finds
/// neither a constant that the compiler has inlined nor an import that only a comment uses.
///
/// @param references between different packages
record PackageGraph(List<Reference> references) {
    private static final Pattern COMMENT_OR_STRING = Pattern.compile("//.*|\"(?:[^\"\\\\\n]|\\\\.)*+\"");
    private static final Pattern TYPE = Pattern.compile("dev\\.lockstep\\.([a-z0-9.]+)\\.([A-Z]\\w*)");

    /// An import or a qualified name. The packages are named without `dev.lockstep`.
    record Reference(String from, String fromType, String to, String toType) {
        @Override
        public String toString() {
            return "%s.%s -> %s.%s".formatted(from, fromType, to, toType);
        }
    }

    static String packageOf(Path source) {
        return String.valueOf(source.getParent())
                .replaceFirst(".*/java/dev/lockstep/", "")
                .replace('/', '.');
    }

    static PackageGraph read(List<Path> sources) throws IOException {
        List<Reference> references = new ArrayList<>();
        for (Path source : sources) {
            String code = COMMENT_OR_STRING.matcher(Files.readString(source)).replaceAll("");
            String type = source.getFileName().toString().replace(".java", "");
            TYPE.matcher(code)
                    .results()
                    .map(it -> new Reference(packageOf(source), type, it.group(1), it.group(2)))
                    .filter(it -> !it.from().equals(it.to()))
                    .forEach(references::add);
        }
        return new PackageGraph(references);
    }

    /// Returns a shortest chain of references to each package that a package reaches. It reaches itself only in a
    /// cycle.
    private static Map<String, String> chainsFrom(String start, Map<String, List<Reference>> byOrigin) {
        Map<String, String> chains = new HashMap<>();
        Queue<String> open = new ArrayDeque<>(List.of(start));
        while (!open.isEmpty()) {
            String next = open.remove();
            for (Reference reference : byOrigin.getOrDefault(next, List.of())) {
                if (!chains.containsKey(reference.to())) {
                    chains.put(reference.to(), (next.equals(start) ? "" : chains.get(next) + ", ") + reference);
                    open.add(reference.to());
                }
            }
        }
        return chains;
    }

    /// Returns a shortest cycle through each package that lies on one.
    List<String> cycles() {
        Map<String, List<Reference>> byOrigin = references.stream().collect(groupingBy(Reference::from));
        return byOrigin.keySet().stream()
                .sorted()
                .map(it -> chainsFrom(it, byOrigin).getOrDefault(it, ""))
                .filter(it -> !it.isEmpty())
                .toList();
    }
}
