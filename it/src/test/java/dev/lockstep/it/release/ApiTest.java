package dev.lockstep.it.release;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import japicmp.cmp.JApiCmpArchive;
import japicmp.cmp.JarArchiveComparator;
import japicmp.cmp.JarArchiveComparatorOptions;
import japicmp.model.AccessModifier;
import japicmp.model.JApiBehavior;
import japicmp.model.JApiChangeStatus;
import japicmp.model.JApiClass;
import japicmp.model.JApiCompatibility;
import japicmp.model.JApiCompatibilityChange;
import java.io.IOException;
import java.lang.reflect.Modifier;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.stream.Collectors;
import java.util.stream.Stream;
import java.util.zip.ZipFile;
import javassist.CtClass;
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.MethodSource;

/// Compares the library modules with each release in `it/api`, using japicmp.
///
/// Additions are allowed. A change that stops a program from compiling or linking fails, unless
/// `it/api/exceptions.txt` lists the type or member.
class ApiTest {
    private static final Path ROOT = Path.of("..").toAbsolutePath().normalize();
    private static final Path BASELINES = ROOT.resolve("it/api");

    private static byte[] current = {};
    private static List<String> types = List.of();

    @BeforeAll
    static void readClasses() throws IOException {
        ApiStubs stubs = new ApiStubs(ROOT, false);
        current = stubs.jar();
        types = stubs.apiTypes();
    }

    static List<Path> releases() throws IOException {
        try (Stream<Path> files = Files.list(BASELINES)) {
            return files.filter(file -> file.toString().endsWith(".jar"))
                    .sorted()
                    .toList();
        }
    }

    @ParameterizedTest
    @MethodSource("releases")
    void programs_written_against_a_release_still_compile_and_link(Path release) throws IOException {
        List<String> exceptions = exceptions();
        List<String> breaks = breaks(Files.readAllBytes(release), current).stream()
                .filter(found -> exceptions.stream().noneMatch(name -> covers(name, found)))
                .toList();
        assertTrue(
                breaks.isEmpty(),
                () -> "%s is broken. Keep these as deprecated forwards (see CONTRIBUTING.md):\n%s"
                        .formatted(release.getFileName(), String.join("\n", breaks)));
    }

    @Test
    void the_check_finds_the_breaks_between_the_first_two_releases() throws IOException {
        List<String> breaks = breaks(
                Files.readAllBytes(BASELINES.resolve("e9fe883.jar")),
                Files.readAllBytes(BASELINES.resolve("1e432fad.jar")));
        for (String name :
                List.of("block.open.ByteCount", "nbd.Export#Export", "colo.Side#quit", "block.graph.Graph#drain")) {
            assertTrue(breaks.stream().anyMatch(found -> covers("dev.lockstep." + name, found)), name);
        }
    }

    @Test
    void the_record_of_a_release_omits_the_members_that_its_javadoc_hides() throws IOException {
        List<String> omitted = breaks(current, new ApiStubs(ROOT, true).jar());
        for (String name : List.of("qmp.QmpServer#markChanged", "qmp.QmpServer$Volumes")) {
            assertTrue(omitted.stream().anyMatch(found -> covers("dev.lockstep." + name, found)), name);
        }
        // Only one of the overloads is hidden.
        assertEquals(
                List.of("dev.lockstep.qmp.QmpClient#connect(Address, Duration, ClientTls, String, Listener)"),
                omitted.stream()
                        .filter(found -> covers("dev.lockstep.qmp.QmpClient#connect", found))
                        .map(found -> found.replaceFirst(" \\w+$", ""))
                        .toList());
    }

    @Test
    void the_javadoc_shows_only_released_and_documented_types() throws IOException {
        Set<String> released = new HashSet<>();
        for (Path release : releases()) {
            try (ZipFile jar = new ZipFile(release.toFile())) {
                jar.stream()
                        .forEach(entry -> released.add(
                                entry.getName().replace(".class", "").replace('/', '.')));
            }
        }
        exceptions().forEach(released::remove);
        Set<String> documented = Set.copyOf(
                List.of(Files.readString(ROOT.resolve("docs/library.md")).split("\\W+")));
        List<String> unmarked = types.stream()
                .map(name -> name.replace('/', '.'))
                .filter(name ->
                        !name.contains("$") && !released.contains(name) && !documented.contains(simpleName(name)))
                .toList();
        assertTrue(
                unmarked.isEmpty(),
                () -> "End the class comment of these types with `/// @hidden`, or document them in docs/library.md:\n"
                        + String.join("\n", unmarked));
    }

    private static List<String> exceptions() throws IOException {
        return Files.readAllLines(BASELINES.resolve("exceptions.txt")).stream()
                .filter(line -> !line.isBlank() && !line.startsWith("#"))
                .map(String::strip)
                .toList();
    }

    /// An exception for a type also covers its members and nested types.
    private static boolean covers(String exception, String found) {
        return found.equals(exception)
                || (found.startsWith(exception) && " #$(".indexOf(found.charAt(exception.length())) >= 0);
    }

    /// Lists the incompatible changes as `TYPE#MEMBER(PARAMETERS) CHANGE`.
    private static List<String> breaks(byte[] before, byte[] after) {
        JarArchiveComparatorOptions options = new JarArchiveComparatorOptions();
        options.setAccessModifier(AccessModifier.PROTECTED);
        options.setIncludeSynthetic(true);
        options.setNoAnnotations(true);
        options.getIgnoreMissingClasses().setIgnoreAllMissingClasses(true);
        List<String> breaks = new ArrayList<>();
        for (JApiClass type : new JarArchiveComparator(options)
                .compare(new JApiCmpArchive(before, "1", "before"), new JApiCmpArchive(after, "2", "after"))) {
            type.getOldClass()
                    .filter(ApiTest::isPublic)
                    .ifPresent(old -> elements(type)
                            .forEach(element -> element.getValue().getCompatibilityChanges().stream()
                                    .filter(change -> isNoticeable(change, old))
                                    .forEach(change -> breaks.add(type.getFullyQualifiedName() + element.getKey() + " "
                                            + change.getType()))));
        }
        return breaks;
    }

    /// Lists a type, its supertypes and its members, each with the suffix that names it.
    private static List<Map.Entry<String, JApiCompatibility>> elements(JApiClass type) {
        List<Map.Entry<String, JApiCompatibility>> all = new ArrayList<>();
        all.add(Map.entry("", type));
        if (type.getChangeStatus() != JApiChangeStatus.REMOVED) {
            all.add(Map.entry("", type.getSuperclass()));
            // A type may drop a hidden interface, whose stub is not public.
            type.getInterfaces().stream()
                    .filter(parent ->
                            parent.getChangeStatus() != JApiChangeStatus.REMOVED || isPublic(parent.getCtClass()))
                    .forEach(parent -> all.add(Map.entry("", parent)));
            type.getFields().forEach(field -> all.add(Map.entry("#" + field.getName(), field)));
            type.getConstructors().forEach(member -> all.add(Map.entry(signature(member), member)));
            type.getMethods().forEach(member -> all.add(Map.entry(signature(member), member)));
        }
        return all;
    }

    private static boolean isPublic(CtClass type) {
        return Modifier.isPublic(type.getClassFile2().getAccessFlags());
    }

    private static boolean isNoticeable(JApiCompatibilityChange change, CtClass old) {
        boolean constructible = old.isInterface() || old.getDeclaredConstructors().length > 0;
        boolean extensible = constructible
                && !Modifier.isFinal(old.getModifiers())
                && old.getAttribute("PermittedSubclasses") == null;
        return switch (change.getType()) {
            case METHOD_ABSTRACT_NOW_DEFAULT -> false;
            case CLASS_NOW_ABSTRACT, METHOD_NOW_ABSTRACT -> constructible;
            case METHOD_NOW_FINAL, METHOD_ADDED_TO_INTERFACE, METHOD_ABSTRACT_ADDED_IN_IMPLEMENTED_INTERFACE ->
                extensible;
            default -> !(change.isBinaryCompatible() && change.isSourceCompatible());
        };
    }

    private static String signature(JApiBehavior member) {
        return member.getParameters().stream()
                .map(parameter -> simpleName(parameter.getType()))
                .collect(Collectors.joining(", ", "#" + simpleName(member.getName()) + "(", ")"));
    }

    private static String simpleName(String name) {
        return name.replaceAll(".*[.$]", "");
    }
}
