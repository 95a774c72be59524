package dev.lockstep.it.release;

import java.io.ByteArrayOutputStream;
import java.io.IOException;
import java.lang.classfile.AccessFlags;
import java.lang.classfile.ClassFile;
import java.lang.classfile.ClassModel;
import java.lang.classfile.CodeModel;
import java.lang.classfile.FieldModel;
import java.lang.classfile.MethodModel;
import java.lang.classfile.MethodTransform;
import java.lang.reflect.AccessFlag;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.LocalDateTime;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Set;
import java.util.TreeMap;
import java.util.TreeSet;
import java.util.stream.Stream;
import java.util.zip.ZipEntry;
import java.util.zip.ZipOutputStream;

/// Writes the library's API as a jar of class files without code, for [ApiTest] to compare.
///
/// To record a release, compile all its modules, and run this file from the root of its checkout:
///
/// ```sh
/// java it/src/test/java/dev/lockstep/it/release/ApiStubs.java . it/api/COMMIT.jar
/// ```
final class ApiStubs {
    private static final List<String> NOT_LIBRARIES = List.of("cli", "csi", "it");
    private static final int VISIBLE = ClassFile.ACC_PUBLIC | ClassFile.ACC_PROTECTED;

    private final Map<String, ClassModel> classes = new TreeMap<>();

    /// The top-level types whose Javadoc has the tag `@hidden`.
    private final Set<String> hidden = new HashSet<>();

    /// The hidden members and nested types of each top-level type. Empty in the stubs of a build under test.
    private final Map<String, HiddenMembers> hiddenMembers = new HashMap<>();

    /// Reads the compiled library modules of the checkout at `root`.
    ///
    /// @param isRelease whether to omit the hidden members of visible types. A build under test keeps them,
    ///     because the records of the releases up to 0.2.0-beta6 have them.
    ApiStubs(Path root, boolean isRelease) throws IOException {
        for (Path module : modules(root)) {
            try (Stream<Path> files = Files.walk(module.resolve("target/classes"))) {
                for (Path file :
                        files.filter(each -> each.toString().endsWith(".class")).toList()) {
                    ClassModel model = ClassFile.of().parse(file);
                    String name = model.thisClass().asInternalName();
                    classes.put(name, model);
                    Path source = module.resolve("src/main/java/" + name + ".java");
                    String text = Files.exists(source) ? Files.readString(source) : "";
                    if (text.contains("\n/// @hidden")) {
                        hidden.add(name);
                    } else if (isRelease && text.contains("/// @hidden")) {
                        hiddenMembers.put(name, HiddenMembers.parse(source));
                    }
                }
            }
        }
    }

    static void main(String[] arguments) throws IOException {
        Path root = Path.of(arguments[0]);
        if (!modules(root).containsAll(List.of(root.resolve("junit/nbd"), root.resolve("junit/colo")))) {
            throw new IOException("the JUnit modules of %s are not compiled; run mvn compile there".formatted(root));
        }
        Files.write(Path.of(arguments[1]), new ApiStubs(root, true).jar());
    }

    /// Lists the directories of the library modules.
    static List<Path> modules(Path root) throws IOException {
        try (Stream<Path> all = Files.walk(root, 2)) {
            return all.filter(module -> Files.isDirectory(module.resolve("target/classes/dev"))
                            && !NOT_LIBRARIES.contains(module.getFileName().toString()))
                    .sorted()
                    .toList();
        }
    }

    /// Lists the internal names of the types that are API.
    List<String> apiTypes() {
        return classes.keySet().stream().filter(this::isApi).toList();
    }

    /// Returns a reproducible jar of the API types and their supertypes.
    byte[] jar() throws IOException {
        Set<String> kept = new TreeSet<>();
        apiTypes().forEach(name -> addWithSupertypes(name, kept));
        ByteArrayOutputStream bytes = new ByteArrayOutputStream();
        try (ZipOutputStream jar = new ZipOutputStream(bytes)) {
            for (String name : kept) {
                ZipEntry entry = new ZipEntry(name + ".class");
                entry.setTimeLocal(LocalDateTime.of(2026, 1, 1, 0, 0));
                jar.putNextEntry(entry);
                jar.write(stub(Objects.requireNonNull(classes.get(name)), isApi(name), hiddenIn(name)));
            }
        }
        return bytes.toByteArray();
    }

    private boolean isApi(String name) {
        ClassModel model = classes.get(name);
        int nested = name.lastIndexOf('$');
        return model != null
                && model.flags().has(AccessFlag.PUBLIC)
                && !hidden.contains(name)
                && !hiddenIn(name).hasType(name)
                && (nested < 0 || isApi(name.substring(0, nested)));
    }

    private HiddenMembers hiddenIn(String name) {
        return hiddenMembers.getOrDefault(name.replaceFirst("\\$.*", ""), HiddenMembers.NONE);
    }

    private void addWithSupertypes(String name, Set<String> kept) {
        ClassModel model = classes.get(name);
        if (model != null && kept.add(name)) {
            Stream.concat(model.superclass().stream(), model.interfaces().stream())
                    .forEach(parent -> addWithSupertypes(parent.asInternalName(), kept));
        }
    }

    private static byte[] stub(ClassModel model, boolean api, HiddenMembers omitted) {
        return ClassFile.of(ClassFile.ConstantPoolSharingOption.NEW_POOL).transformClass(model, (type, element) -> {
            switch (element) {
                case MethodModel method -> {
                    if ((method.flags().flagsMask() & VISIBLE) != 0 && !omitted.has(method)) {
                        type.transformMethod(method, MethodTransform.dropping(CodeModel.class::isInstance));
                    }
                }
                case FieldModel field -> {
                    if ((field.flags().flagsMask() & VISIBLE) != 0 && !omitted.has(model, field)) {
                        type.with(field);
                    }
                }
                case AccessFlags flags -> type.withFlags(api ? flags.flagsMask() : flags.flagsMask() & ~VISIBLE);
                default -> type.with(element);
            }
        });
    }
}
