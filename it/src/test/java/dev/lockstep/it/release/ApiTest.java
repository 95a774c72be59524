package dev.lockstep.it.release;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.Checkout;
import dev.lockstep.it.Releases;
import java.io.IOException;
import java.lang.classfile.ClassFile;
import java.lang.classfile.constantpool.ClassEntry;
import java.lang.classfile.constantpool.MemberRefEntry;
import java.lang.classfile.constantpool.PoolEntry;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.Collection;
import java.util.List;
import java.util.Set;
import java.util.TreeSet;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import java.util.stream.Stream;
import javax.tools.ToolProvider;
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/// Compares the library's API, which `it/api/documented-names.txt` lists, with the previous release and the guides.
class ApiTest {
    private static final Pattern EXAMPLE = Pattern.compile("(?s)```java\n(.*?\nclass (\\w+).*?)```");
    private static final Pattern TYPE = Pattern.compile("dev\\.lockstep[\\w.$]+");

    private static List<String> names = List.of();
    private static Set<String> current = Set.of();

    @BeforeAll
    static void describeThisBuild() throws Exception {
        names = Files.readAllLines(Releases.RECORDS.resolve("documented-names.txt")).stream()
                .filter(line -> !line.isEmpty() && !line.startsWith("#"))
                .toList();
        current = ApiSignatures.of(names);
        // The record for the next release.
        Files.write(Path.of("target/api.txt"), current);
    }

    @Test
    void programs_written_against_a_release_still_compile_and_link() throws IOException {
        List<String> released = Files.readAllLines(Releases.RECORDS.resolve(Releases.PREVIOUS + "-api.txt"));
        assertEquals(List.of(), breaks(released, current));
    }

    @Test
    void a_changed_signature_and_a_new_abstract_method_are_found() {
        List<String> released = List.of("T is T", "T#size() int");
        List<String> changed = List.of("T is T", "T#size() long", "T requires name()", "New requires name()");
        assertEquals(List.of("T#size() int", "T requires name()"), breaks(released, changed));
    }

    private static List<String> breaks(Collection<String> released, Collection<String> now) {
        Stream<String> lost = released.stream().filter(it -> !now.contains(it) && !it.contains(ApiSignatures.REQUIRES));
        Stream<String> required = now.stream()
                .filter(it -> it.contains(ApiSignatures.REQUIRES) && !released.contains(it))
                .filter(it -> released.stream().anyMatch(old -> nameOf(old).equals(nameOf(it))));
        return Stream.concat(lost, required).toList();
    }

    private static String nameOf(String line) {
        return line.split("[ (]", 2)[0];
    }

    @Test
    void each_listed_name_exists() {
        Set<String> missing = new TreeSet<>(names);
        current.forEach(it -> missing.remove(nameOf(it)));
        assertEquals(Set.of(), missing);
    }

    @Test
    void each_type_in_a_listed_signature_is_listed() {
        Set<String> used = new TreeSet<>();
        for (String line : current) {
            if (nameOf(line).contains("#")) {
                TYPE.matcher(line).results().forEach(type -> used.add(type.group()));
            }
        }
        used.removeIf(names::contains);
        assertEquals(Set.of(), used, "add these to it/api/documented-names.txt");
    }

    @Test
    void each_name_in_the_examples_of_the_guides_is_listed(@TempDir Path directory) throws IOException {
        compileExamples(directory);
        Set<String> used = new TreeSet<>();
        try (Stream<Path> files = Files.list(directory)) {
            for (Path file :
                    files.filter(it -> it.toString().endsWith(".class")).toList()) {
                ClassFile.of().parse(file).constantPool().forEach(entry -> used.add(nameOf(entry)));
            }
        }
        assertTrue(used.contains("dev.lockstep.nbd.server.NbdServer#serve"), used::toString);
        used.removeIf(it -> !it.startsWith("dev.lockstep.") || names.contains(it));
        // A class file names the enclosing type of each nested type that it uses.
        used.removeIf(it -> names.stream().anyMatch(listed -> listed.startsWith(it + "$")));
        assertEquals(Set.of(), used, "add these to it/api/documented-names.txt");
    }

    private static void compileExamples(Path directory) throws IOException {
        List<String> arguments = new ArrayList<>(List.of("-proc:none", "-cp", System.getProperty("java.class.path")));
        for (String page : List.of("README.md", "docs/library.md")) {
            Matcher example = EXAMPLE.matcher(Files.readString(Checkout.ROOT.resolve(page)));
            while (example.find()) {
                arguments.add(Files.writeString(directory.resolve(example.group(2) + ".java"), example.group(1))
                        .toString());
            }
        }
        assertEquals(0, ToolProvider.getSystemJavaCompiler().run(null, null, null, arguments.toArray(String[]::new)));
    }

    private static String nameOf(PoolEntry entry) {
        return switch (entry) {
            case ClassEntry type -> type.asInternalName().replace('/', '.');
            case MemberRefEntry member -> {
                String owner = nameOf(member.owner());
                String simpleName = owner.replaceAll(".*[.$]", "");
                yield owner + "#" + member.name().stringValue().replace("<init>", simpleName);
            }
            default -> "";
        };
    }
}
