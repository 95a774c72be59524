package dev.lockstep.build;

import java.io.ByteArrayInputStream;
import java.io.IOException;
import java.io.InputStream;
import java.io.OutputStream;
import java.io.UncheckedIOException;
import java.lang.classfile.ClassBuilder;
import java.lang.classfile.ClassElement;
import java.lang.classfile.ClassFile;
import java.lang.classfile.ClassFileVersion;
import java.lang.classfile.ClassHierarchyResolver;
import java.lang.classfile.ClassModel;
import java.lang.classfile.MethodModel;
import java.lang.classfile.MethodTransform;
import java.net.URL;
import java.net.URLClassLoader;
import java.nio.file.DirectoryStream;
import java.nio.file.FileSystem;
import java.nio.file.FileSystems;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardCopyOption;
import java.util.ArrayList;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.jar.JarEntry;
import java.util.jar.JarFile;
import java.util.jar.JarOutputStream;
import java.util.jar.Manifest;
import java.util.stream.Stream;

/// Rewrites the libraries that the AOT caches would leave out, or that start slowly. Their code stays unchanged.
///
/// - A class older than version 50 (Java 6) is verified at every start, and each lambda that refers to
///   it is generated again. picocli's classes get stack maps and that version.
/// - The signature of a signed jar is verified at every start. Bouncy Castle's are removed; only the
///   registration as a JCE provider needs them, and Lockstep uses the JDK's ciphers.
/// - zstd-jni's classes for Java 22 and later link dozens of native functions, for which the JVM generates code at
///   every start. They are removed, so that its JNI classes apply. Its native library is unpacked beside Netty's.
///
/// The build runs this source file before the training runs: `java CacheableJars.java DIRECTORY`.
final class CacheableJars {
    /// The first version with stack maps.
    private static final int FIRST_CACHED = 50;

    private static final String CLASS = ".class";

    private final ClassFile classFile;

    /// @param jar resolves the class hierarchy
    private CacheableJars(ClassLoader jar) {
        classFile = ClassFile.of(
                ClassFile.StackMapsOption.GENERATE_STACK_MAPS,
                ClassFile.ClassHierarchyResolverOption.of(ClassHierarchyResolver.ofResourceParsing(jar)));
    }

    /// Upgrades the jars of a directory.
    public static void main(String[] arguments) throws IOException {
        try (DirectoryStream<Path> jars = Files.newDirectoryStream(Path.of(arguments[0]), "*.jar")) {
            for (Path jar : jars) {
                if (jar.getFileName().toString().startsWith("zstd-jni-")) {
                    prepareZstd(jar, jar.getParent().resolveSibling("native/META-INF/native"));
                } else if (!removeSignature(jar)) {
                    upgrade(jar);
                }
            }
        }
    }

    /// Removes the classes for later Java versions, and copies the library for this machine to `libraries`.
    private static void prepareZstd(Path jar, Path libraries) throws IOException {
        try (FileSystem content = FileSystems.newFileSystem(jar);
                Stream<Path> files = Files.walk(content.getPath("/"))) {
            for (Path file : files.filter(Files::isRegularFile).toList()) {
                if (file.startsWith("/META-INF/versions")) {
                    Files.delete(file);
                } else if (file.startsWith("/linux/" + System.getProperty("os.arch"))) {
                    Path copy = Files.createDirectories(libraries)
                            .resolve(file.getFileName().toString());
                    Files.copy(file, copy, StandardCopyOption.REPLACE_EXISTING);
                }
            }
        }
    }

    /// Removes the signature files and the manifest's digests, and returns whether there were any.
    private static boolean removeSignature(Path jar) throws IOException {
        try (FileSystem content = FileSystems.newFileSystem(jar)) {
            List<Path> signatures = new ArrayList<>();
            try (DirectoryStream<Path> files =
                    Files.newDirectoryStream(content.getPath("META-INF"), "*.{SF,DSA,RSA,EC}")) {
                files.forEach(signatures::add);
            }
            if (signatures.isEmpty()) {
                return false;
            }
            for (Path signature : signatures) {
                Files.delete(signature);
            }
            Path file = content.getPath(JarFile.MANIFEST_NAME);
            Manifest manifest = new Manifest(new ByteArrayInputStream(Files.readAllBytes(file)));
            manifest.getEntries().clear();
            try (OutputStream output = Files.newOutputStream(file)) {
                manifest.write(output);
            }
            return true;
        }
    }

    private static void upgrade(Path jar) throws IOException {
        if (!hasOldClasses(jar)) {
            return;
        }
        Map<String, byte[]> entries = entries(jar);
        Path upgraded = jar.resolveSibling(jar.getFileName() + ".upgraded");
        try (URLClassLoader loader = new URLClassLoader(new URL[] {jar.toUri().toURL()});
                JarOutputStream output = new JarOutputStream(Files.newOutputStream(upgraded))) {
            CacheableJars upgrade = new CacheableJars(loader);
            for (Map.Entry<String, byte[]> entry : entries.entrySet()) {
                byte[] bytes = entry.getValue();
                output.putNextEntry(new JarEntry(entry.getKey()));
                output.write(isOld(entry.getKey(), bytes) ? upgrade.upgraded(bytes) : bytes);
                output.closeEntry();
            }
        }
        Files.move(upgraded, jar, StandardCopyOption.REPLACE_EXISTING);
    }

    /// Reads only the first ordinary class, because a library is compiled for one version.
    private static boolean hasOldClasses(Path jar) throws IOException {
        try (JarFile file = new JarFile(jar.toFile())) {
            for (JarEntry entry : file.stream().toList()) {
                // A hyphen marks META-INF, module-info and package-info.
                if (entry.getName().endsWith(CLASS) && !entry.getName().contains("-")) {
                    return isOld(entry.getName(), file.getInputStream(entry).readAllBytes());
                }
            }
            return false;
        }
    }

    private static Map<String, byte[]> entries(Path jar) throws IOException {
        Map<String, byte[]> entries = new LinkedHashMap<>();
        try (JarFile file = new JarFile(jar.toFile())) {
            file.stream().forEach(entry -> {
                try (InputStream content = file.getInputStream(entry)) {
                    entries.put(entry.getName(), content.readAllBytes());
                } catch (IOException e) {
                    throw new UncheckedIOException(e);
                }
            });
        }
        return entries;
    }

    /// The major version is the fourth short of a class file.
    private static boolean isOld(String name, byte[] bytes) {
        return name.endsWith(CLASS) && (((bytes[6] & 0xff) << 8) | (bytes[7] & 0xff)) < FIRST_CACHED;
    }

    private byte[] upgraded(byte[] bytes) {
        ClassModel model = classFile.parse(bytes);
        return classFile.transformClass(model, CacheableJars::accept);
    }

    private static void accept(ClassBuilder builder, ClassElement element) {
        switch (element) {
            case ClassFileVersion _ -> builder.withVersion(FIRST_CACHED, 0);
            // Only a method that is built anew gets its stack maps.
            case MethodModel method ->
                builder.transformMethod(method, MethodTransform.transformingCode((code, part) -> code.with(part)));
            default -> builder.with(element);
        }
    }
}
