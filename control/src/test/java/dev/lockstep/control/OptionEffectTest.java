package dev.lockstep.control;

import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNotEquals;
import static org.junit.jupiter.api.Assertions.assertNotNull;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.Slow;
import dev.lockstep.block.file.FileDevice;
import dev.lockstep.block.file.FileOptions;
import dev.lockstep.control.blockjob.BlockdevCreate;
import dev.lockstep.control.command.ArgumentRecord;
import dev.lockstep.control.job.JobCommands;
import dev.lockstep.qmp.Json;
import dev.lockstep.qmp.Parameter;
import dev.lockstep.qmp.QmpException;
import java.io.IOException;
import java.lang.classfile.ClassFile;
import java.lang.classfile.ClassModel;
import java.lang.classfile.CodeElement;
import java.lang.classfile.CodeModel;
import java.lang.classfile.MethodModel;
import java.lang.classfile.Opcode;
import java.lang.classfile.constantpool.ClassEntry;
import java.lang.classfile.instruction.ConstantInstruction.LoadConstantInstruction;
import java.lang.classfile.instruction.FieldInstruction;
import java.lang.classfile.instruction.InvokeInstruction;
import java.lang.reflect.ParameterizedType;
import java.lang.reflect.RecordComponent;
import java.lang.reflect.Type;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.HashSet;
import java.util.List;
import java.util.Optional;
import java.util.Set;
import java.util.TreeSet;
import java.util.stream.Collectors;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.EnumSource;
import org.junit.jupiter.params.provider.ValueSource;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.node.ObjectNode;

/// Tests that every option either takes effect or is rejected. The options come from the schema and the driver
/// registry, so new options are covered automatically.
class OptionEffectTest extends DaemonFixture {
    /// Arguments whose record component no code reads.
    private static final Set<String> UNREAD = Set.of(
            // Advisory; docs/qmp.md gives the reason for each.
            "Threading.iothread",
            "Threading.force",
            "Kinds.withoutObjects",
            "Performance.useCopyRange",
            "Drive.force",
            "Histograms.boundariesZap",
            "Line.cpuIndex",
            // The schema permits only one value.
            "Changing.type",
            // The driver reads these from the whole object.
            "Cache.direct",
            "Cache.noFlush");

    /// A value other than the default for each option of `blockdev-create`.
    private static final String VALUES = """
{'filename': '@image', 'location': {}, 'file': 'spare', 'preallocation': 'full', 'nocow': true,
 'extent-size-hint': 65536, 'backing-file': 'base.vmdk', 'backing-fmt': 'raw', 'cluster-size': 131072,
 'version': 'v2', 'data-file': 'spare', 'data-file-raw': true, 'extended-l2': true, 'lazy-refcounts': true,
 'refcount-bits': 8, 'compression-type': 'zstd', 'table-size': 8, 'subformat': 'fixed', 'force-size': true,
 'log-size': 2097152, 'block-size': 2097152, 'block-state-zero': true, 'adapter-type': 'lsilogic',
 'hwversion': '11', 'toolsversion': '7', 'zeroed-grain': true, 'key-secret': 'other', 'cipher-alg': 'aes-128',
 'encrypt': {'format': 'luks', 'key-secret': 's', 'iter-time': 1}, 'cipher-mode': 'cbc', 'ivgen-alg': 'plain',
 'ivgen-hash-alg': 'sha1', 'hash-alg': 'sha1', 'iter-time': 2}
""";

    /// Options whose effect is not in the reproducible bytes of an image: secrets, timing and inode attributes.
    private static final Set<String> INVISIBLE =
            Set.of("luks key-secret", "luks iter-time", "file nocow", "file extent-size-hint");

    @Slow
    @ParameterizedTest
    @EnumSource(
            value = BlockdevCreate.Format.class,
            mode = EnumSource.Mode.EXCLUDE,
            names = {"GLUSTER", "RBD"})
    void every_option_of_blockdev_create_changes_the_image_or_is_rejected(BlockdevCreate.Format format)
            throws Exception {
        String driver = JobCommands.name(format);
        run("object-add", "{'qom-type': 'secret', 'id': 's', 'data': 'one'}");
        run("object-add", "{'qom-type': 'secret', 'id': 'other', 'data': 'two'}");
        addFile("spare", 0);
        addFile("base.vmdk", 0);
        assertEquals("", create("'driver': 'vmdk', 'file': 'base.vmdk', 'size': " + SIZE));
        ObjectNode plain = json(
                driver.equals("file")
                        ? "{'filename': '@image'}"
                        : "{'file': {'driver': 'file', 'filename': '@image'}}");
        plain.put("driver", driver).put("size", SIZE);
        if (driver.equals("luks")) {
            plain.put("key-secret", "s").put("iter-time", 1);
        }
        List<byte[]> usual = new ArrayList<>();
        for (int run = 0; run < 3; run++) {
            usual.add(created(plain).orElseThrow());
        }
        for (Parameter option : new ArgumentRecord<>(BlockdevCreate.CreateOptions.class)
                .structure("")
                .members()) {
            String name = option.name();
            if (plain.has(name) || INVISIBLE.contains(driver + " " + name)) {
                continue;
            }
            JsonNode value = json(VALUES).get(name);
            assertNotNull(value, "VALUES needs a value for " + name);
            Optional<byte[]> image = created(plain.deepCopy().set(name, value));
            assertTrue(image.isEmpty() || differs(image.get(), usual), driver + " ignores " + name);
        }
    }

    private ObjectNode json(String text) throws IOException {
        return (ObjectNode) Json.parse(text.replace('\'', '"').replace("@", directory + "/"));
    }

    /// Returns the image's bytes followed by whether it is fully allocated, or nothing if it was rejected.
    private Optional<byte[]> created(ObjectNode options) throws Exception {
        Path image = Files.write(directory.resolve("image"), new byte[0]);
        try {
            run("blockdev-create", "{'job-id': 'j', 'options': %s}".formatted(options));
        } catch (QmpException _) {
            return Optional.empty();
        }
        if (!dismiss().isEmpty()) {
            return Optional.empty();
        }
        byte[] bytes = Arrays.copyOf(Files.readAllBytes(image), (int) Files.size(image) + 1);
        bytes[bytes.length - 1] = (byte) (allocated(image) >= Files.size(image) ? 1 : 0);
        return Optional.of(bytes);
    }

    private static long allocated(Path path) throws BlockException {
        try (FileDevice file = FileDevice.open(FileOptions.of(path).sharedWithWriters())) {
            return file.allocatedBytes();
        }
    }

    /// Compares only aligned words that are equal in all usual images: UUIDs and salts are random.
    private static boolean differs(byte[] image, List<byte[]> usual) {
        byte[] first = usual.getFirst();
        if (image.length != first.length) {
            return true;
        }
        for (int at = 0; at < first.length; at += 4) {
            int from = at;
            int to = Math.min(first.length, at + 4);
            if (!Arrays.equals(image, from, to, first, from, to)
                    && usual.stream().allMatch(other -> Arrays.equals(other, from, to, first, from, to))) {
                return true;
            }
        }
        return false;
    }

    @Test
    void a_password_is_never_accepted_for_a_plain_image() {
        for (BlockdevCreate.Format format : BlockdevCreate.Format.values()) {
            String driver = JobCommands.name(format);
            String create = "{'job-id': 'j', 'options': {'driver': '%s', 'size': 512, %s}}";
            if (!driver.equals("luks")) {
                assertRejected(
                        "'options.key-secret' is unexpected",
                        "blockdev-create",
                        create.formatted(driver, "'key-secret': 's'"));
            }
            if (!driver.equals("qcow2") && !driver.equals("rbd")) {
                assertRejected(
                        "'options.encrypt' is unexpected",
                        "blockdev-create",
                        create.formatted(driver, "'encrypt': {}"));
            }
        }
    }

    @ParameterizedTest
    @ValueSource(strings = {"qcow2", "qed", "parallels", "qcow", "vdi", "vhdx", "vmdk", "vpc"})
    void a_child_of_a_format_is_used_or_rejected(String format) throws Exception {
        addImage("image", format, SIZE, "");
        long size = node("image").at("/image/virtual-size").asLong();
        run("blockdev-del", "{'node-name': 'image'}");
        addFile("child", size);
        export("child", "child");
        write("child", 0, 9);
        daemon.unexport("child");
        String add = "{'node-name': 'image', 'driver': '%s', 'file': 'image.img', %s}";
        for (String option :
                List.of("'data-file': 'child'", "'extents': 'child'", "'backing': {'node-name': 'n'}", "'other': 1")) {
            assertNotEquals("", refusal("blockdev-add", add.formatted(format, option)));
        }
        try {
            run("blockdev-add", add.formatted(format, "'backing': 'child'"));
        } catch (QmpException e) {
            assertTrue(e.description().contains("has no backing file"), e.description());
            return;
        }
        export("image", "image");
        assertEquals(9, read("image", 0));
    }

    @ParameterizedTest
    @ValueSource(strings = {"ignore", "unmap"})
    void zeroing_releases_space_only_with_discard_unmap(String discard) throws Exception {
        byte[] data = new byte[SIZE];
        Arrays.fill(data, (byte) 1);
        Path thick = Files.write(directory.resolve("thick"), data);
        add("thick", "raw", "'discard': '%s', 'file': {'driver': 'file', 'filename': '@thick'}".formatted(discard));
        addFile("empty", SIZE);
        addFile("thin", SIZE);
        for (String target : List.of("thick", "thin")) {
            assertEquals(
                    "",
                    runJob(
                            "blockdev-backup",
                            "'device': 'empty', 'sync': 'full', 'force': true, 'target': '%s'".formatted(target),
                            false));
        }
        assertArrayEquals(new byte[SIZE], Files.readAllBytes(thick));
        assertEquals(discard.equals("ignore"), allocated(thick) >= SIZE);
        assertEquals(0, allocated(directory.resolve("thin")));
        assertRejected(
                "does not accept discards",
                "blockdev-backup",
                "{'job-id': 'j', 'device': 'empty', 'sync': 'full', 'target': 'thin', 'discard-source': true}");
    }

    /// The schema is generated from the records that the declarations of commands name, and those within them.
    @Test
    void every_argument_of_every_command_is_read_by_the_code() throws Exception {
        Path classes = Path.of(
                Daemon.class.getProtectionDomain().getCodeSource().getLocation().toURI());
        Set<String> read = new HashSet<>();
        Set<String> declared = new TreeSet<>();
        try (Stream<Path> files = Files.walk(classes)) {
            for (Path file :
                    files.filter(each -> each.toString().endsWith(".class")).toList()) {
                ClassModel model = ClassFile.of().parse(file);
                model.methods().forEach(method -> addReads(method, read));
                for (Class<?> literal : classLiterals(model)) {
                    addArguments(literal, declared);
                }
            }
        }
        assertTrue(declared.size() > 200, declared::toString);
        declared.removeAll(read);
        assertEquals(
                UNREAD,
                declared.stream()
                        .map(name -> name.substring(name.indexOf('$') + 1))
                        .collect(Collectors.toSet()));
    }

    private static List<Class<?>> classLiterals(ClassModel model) throws ReflectiveOperationException {
        List<Class<?>> literals = new ArrayList<>();
        for (MethodModel method : model.methods()) {
            for (CodeElement element : method.code().map(CodeModel::elementList).orElse(List.of())) {
                if (element instanceof LoadConstantInstruction load
                        && load.constantEntry() instanceof ClassEntry type
                        && type.asInternalName().startsWith("dev/lockstep/control/")) {
                    literals.add(Class.forName(
                            type.asInternalName().replace('/', '.'), false, Daemon.class.getClassLoader()));
                }
            }
        }
        return literals;
    }

    private static void addArguments(Type type, Set<String> declared) {
        if (type instanceof ParameterizedType list) {
            addArguments(list.getActualTypeArguments()[0], declared);
        } else if (type instanceof Class<?> record
                && record.isRecord()
                && record.getName().startsWith("dev.lockstep.control.")) {
            RecordComponent[] components = record.getRecordComponents();
            // A record with `all` passes the whole object to a driver, which rejects what it does not read.
            boolean isPassedOn =
                    Stream.of(components).anyMatch(each -> each.getName().equals("all"));
            for (RecordComponent each : components) {
                if (!isPassedOn) {
                    declared.add(record.getName().replace('.', '/') + "." + each.getName());
                }
                addArguments(each.getGenericType(), declared);
            }
        }
    }

    private static void addReads(MethodModel method, Set<String> read) {
        for (CodeElement element : method.code().map(CodeModel::elementList).orElse(List.of())) {
            if (element instanceof InvokeInstruction call) {
                read.add(call.owner().asInternalName() + "." + call.name().stringValue());
            } else if (element instanceof FieldInstruction field
                    && field.opcode() == Opcode.GETFIELD
                    && !field.name().equalsString(method.methodName().stringValue())) {
                read.add(field.owner().asInternalName() + "." + field.name().stringValue());
            }
        }
    }
}
