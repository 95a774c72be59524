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
/// To record a release, build it and run this file from the root of the checkout:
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

    /// Reads the compiled library modules of the checkout at `root`.
    ApiStubs(Path root) throws IOException {
        for (Path module : modules(root)) {
            try (Stream<Path> files = Files.walk(module.resolve("target/classes"))) {
                for (Path file :
                        files.filter(each -> each.toString().endsWith(".class")).toList()) {
                    ClassModel model = ClassFile.of().parse(file);
                    String name = model.thisClass().asInternalName();
                    classes.put(name, model);
                    Path source = module.resolve("src/main/java/" + name + ".java");
                    if (Files.exists(source) && Files.readString(source).contains("\n/// @hidden")) {
                        hidden.add(name);
                    }
                }
            }
        }
    }

    static void main(String[] arguments) throws IOException {
        Files.write(Path.of(arguments[1]), new ApiStubs(Path.of(arguments[0])).jar());
    }

    /// Lists the directories of the library modules.
    static List<Path> modules(Path root) throws IOException {
        try (Stream<Path> all = Files.list(root)) {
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
                jar.write(stub(Objects.requireNonNull(classes.get(name)), isApi(name)));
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
                && (nested < 0 || isApi(name.substring(0, nested)));
    }

    private void addWithSupertypes(String name, Set<String> kept) {
        ClassModel model = classes.get(name);
        if (model != null && kept.add(name)) {
            Stream.concat(model.superclass().stream(), model.interfaces().stream())
                    .forEach(parent -> addWithSupertypes(parent.asInternalName(), kept));
        }
    }

    private static byte[] stub(ClassModel model, boolean api) {
        return ClassFile.of(ClassFile.ConstantPoolSharingOption.NEW_POOL).transformClass(model, (type, element) -> {
            switch (element) {
                case MethodModel method -> {
                    if ((method.flags().flagsMask() & VISIBLE) != 0) {
                        type.transformMethod(method, MethodTransform.dropping(CodeModel.class::isInstance));
                    }
                }
                case FieldModel field -> {
                    if ((field.flags().flagsMask() & VISIBLE) != 0) {
                        type.with(field);
                    }
                }
                case AccessFlags flags -> type.withFlags(api ? flags.flagsMask() : flags.flagsMask() & ~VISIBLE);
                default -> type.with(element);
            }
        });
    }
}
