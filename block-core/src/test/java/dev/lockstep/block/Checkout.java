package dev.lockstep.block;

import java.io.IOException;
import java.io.UncheckedIOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import java.util.regex.Pattern;
import java.util.stream.Stream;

/// The checkout in which a test runs. A test's working directory is that of its module.
public final class Checkout {
    public static final Path ROOT = Stream.iterate(Path.of("").toAbsolutePath(), Path::getParent)
            .filter(it -> Files.isRegularFile(it.resolve("mvnw")))
            .findFirst()
            .orElseThrow();

    private Checkout() {}

    /// Lists the modules' directories, relative to [#ROOT].
    public static List<String> modules() {
        try {
            return Pattern.compile("<module>(.*)</module>")
                    .matcher(Files.readString(ROOT.resolve("pom.xml")))
                    .results()
                    .map(it -> it.group(1))
                    .toList();
        } catch (IOException e) {
            throw new UncheckedIOException(e);
        }
    }
}
