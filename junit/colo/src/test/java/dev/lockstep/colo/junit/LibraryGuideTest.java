package dev.lockstep.colo.junit;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.Slow;
import java.io.ByteArrayOutputStream;
import java.io.IOException;
import java.lang.reflect.Method;
import java.net.URL;
import java.net.URLClassLoader;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import java.util.regex.Pattern;
import javax.tools.ToolProvider;
import org.junit.jupiter.api.DynamicTest;
import org.junit.jupiter.api.TestFactory;
import org.junit.jupiter.api.io.TempDir;
import org.junit.platform.engine.discovery.DiscoverySelectors;
import org.junit.platform.launcher.core.LauncherDiscoveryRequestBuilder;
import org.junit.platform.launcher.core.LauncherFactory;
import org.junit.platform.launcher.listeners.SummaryGeneratingListener;

/// Compiles and runs each Java example of `docs/library.md` and the README as it stands, imports included.
@Slow
class LibraryGuideTest {
    private static final Pattern EXAMPLE = Pattern.compile("(?s)```java\n(.*?\nclass (\\w+).*?)```");

    @TempDir
    Path tempDir;

    @TestFactory
    List<DynamicTest> every_example_works() throws IOException {
        String page = Files.readString(Path.of("../../docs/library.md")) + Files.readString(Path.of("../../README.md"));
        List<DynamicTest> tests = EXAMPLE.matcher(page)
                .results()
                .map(example ->
                        DynamicTest.dynamicTest(example.group(2), () -> run(example.group(2), example.group(1))))
                .toList();
        assertEquals(page.split("```java", -1).length - 1, tests.size());
        return tests;
    }

    private void run(String name, String code) throws Exception {
        Path directory = Files.createDirectory(tempDir.resolve(name));
        Path source = Files.writeString(directory.resolve(name + ".java"), code);
        ByteArrayOutputStream errors = new ByteArrayOutputStream();
        int status = ToolProvider.getSystemJavaCompiler()
                .run(
                        null,
                        errors,
                        errors,
                        "-Xlint:deprecation",
                        "-Werror",
                        "-cp",
                        System.getProperty("java.class.path"),
                        source.toString());
        assertEquals(0, status, errors.toString(StandardCharsets.UTF_8));
        try (URLClassLoader loader =
                new URLClassLoader(new URL[] {directory.toUri().toURL()})) {
            Class<?> example = loader.loadClass(name);
            if (name.endsWith("Test")) {
                SummaryGeneratingListener listener = new SummaryGeneratingListener();
                LauncherFactory.create()
                        .execute(
                                LauncherDiscoveryRequestBuilder.request()
                                        .enableImplicitConfigurationParameters(false)
                                        .selectors(DiscoverySelectors.selectClass(example))
                                        .build(),
                                listener);
                assertEquals(
                        List.of(),
                        listener.getSummary().getFailures().stream()
                                .map(failure -> failure.getException().toString())
                                .toList());
                assertTrue(listener.getSummary().getTestsSucceededCount() > 0);
            } else {
                Method main = example.getMethod("main", String[].class);
                main.setAccessible(true);
                main.invoke(null, (Object) new String[] {directory.toString()});
            }
        }
    }
}
