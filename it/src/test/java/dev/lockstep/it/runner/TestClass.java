package dev.lockstep.it.runner;

import java.io.IOException;
import java.io.UncheckedIOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import java.util.stream.Stream;

/// A top-level test class, with the directory of its module and its full name.
record TestClass(Path module, String name) {
    static final String SOURCES = "src/test/java";

    /// Returns the classes named `*Test` or `*IT`, in the order in which their modules are built.
    static List<TestClass> findAll(Path root) throws IOException {
        List<TestClass> classes = new ArrayList<>();
        Matcher modules = Pattern.compile("<module>(.*)</module>").matcher(Files.readString(root.resolve("pom.xml")));
        while (modules.find()) {
            Path module = root.resolve(modules.group(1));
            Path sources = module.resolve(SOURCES);
            if (Files.isDirectory(sources)) {
                try (Stream<Path> files = Files.walk(sources)) {
                    files.map(file -> sources.relativize(file).toString())
                            .filter(file -> file.endsWith("Test.java") || file.endsWith("IT.java"))
                            .sorted()
                            .forEach(file -> classes.add(new TestClass(
                                    module, file.replace(".java", "").replace('/', '.'))));
                }
            }
        }
        return classes;
    }

    /// Returns the name without `dev.lockstep.`.
    String shortName() {
        return name.replace("dev.lockstep.", "");
    }

    String simpleName() {
        return name.substring(name.lastIndexOf('.') + 1);
    }

    Path source() {
        return module.resolve(SOURCES, name.replace('.', '/') + ".java");
    }

    boolean isSystemTest() {
        return name.endsWith("IT");
    }

    /// Returns whether the class needs the whole machine. For a unit test, `@Isolated` applies only to its JVM.
    boolean runsAlone() {
        if (!isSystemTest()) {
            return false;
        }
        try {
            return Files.readString(source()).contains("\n@Isolated");
        } catch (IOException e) {
            throw new UncheckedIOException(e);
        }
    }
}
