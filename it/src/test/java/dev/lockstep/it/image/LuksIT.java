package dev.lockstep.it.image;

import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.NeedsPeers;
import dev.lockstep.block.Seeds;
import dev.lockstep.it.Lockstep;
import dev.lockstep.it.Peer;
import dev.lockstep.it.Tool;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.Random;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;

/// Tests LUKS images that Lockstep and QEMU's tools create and write in turn.
@NeedsPeers
class LuksIT {
    private static final int DISK_BYTES = 5 << 20;
    private static final String SECRET = "secret,id=s,data=open sesame";

    @TempDir
    private Path directory;

    @ParameterizedTest
    @CsvSource({
        "lockstep, luks, 'key-secret=s,iter-time=10'",
        "qemu, luks, 'key-secret=s,iter-time=10'",
        "qemu, luks, 'key-secret=s,iter-time=10,cipher-alg=aes-128,hash-alg=sha1'",
        "qemu, luks, 'key-secret=s,iter-time=10,cipher-alg=serpent-256,hash-alg=sha512'",
        "qemu, luks, 'key-secret=s,iter-time=10,cipher-alg=cast5-128,cipher-mode=cbc,hash-alg=ripemd160'",
        "lockstep, luks, 'key-secret=s,iter-time=10,cipher-alg=twofish-256,cipher-mode=cbc,ivgen-alg=essiv'",
        "lockstep, qcow2, 'encrypt.format=luks,encrypt.key-secret=s,encrypt.iter-time=10'",
        "qemu, qcow2, 'encrypt.format=luks,encrypt.key-secret=s,encrypt.iter-time=10,cluster_size=4k'",
        "lockstep, qcow2, 'encrypt.format=luks,encrypt.key-secret=s,encrypt.iter-time=10,cluster_size=512'"
    })
    void lockstep_and_qemu_read_each_others_writes(String maker, String format, String options) throws IOException {
        long seed = Seeds.get();
        Random random = new Random(seed);
        // The cases with the default cipher cover the larger offsets.
        byte[] disk = new byte[options.contains("cipher-alg") ? 1 << 20 : DISK_BYTES];
        random.nextBytes(disk);
        Path base = directory.resolve("base.raw");
        Files.write(base, disk);
        String size = String.valueOf(disk.length);
        boolean backed = format.equals("qcow2");
        List<String> create = new ArrayList<>(List.of("create", "--object", SECRET));
        create.addAll(List.of("-q", "-f", format, "-o", options));
        if (backed) {
            create.addAll(List.of("-b", base.toString(), "-F", "raw"));
        }
        create.addAll(List.of(directory.resolve("disk").toString(), size));
        tool(maker.equals("qemu"), "img", create);
        if (!backed) {
            // The contents of a new volume are undefined.
            io(random.nextBoolean(), format, List.of("write -P 0 0 " + size));
            Arrays.fill(disk, (byte) 0);
        }
        for (int round = 0; round < 2; round++) {
            io(round % 2 == 0, format, writes(random, disk));
            Files.deleteIfExists(directory.resolve("found"));
            tool(
                    round % 2 == 1,
                    "img",
                    List.of(
                            "convert",
                            round % 2 == 1 ? "-q" : "--decrypt",
                            "--object",
                            SECRET,
                            "--image-opts",
                            "-O",
                            "raw",
                            image(format),
                            directory.resolve("found").toString()));
            assertArrayEquals(
                    disk, Files.readAllBytes(directory.resolve("found")), "seed %d, round %d".formatted(seed, round));
        }
        if (backed) {
            List<String> check = List.of("check", "--object", SECRET, "--image-opts");
            tool(true, "img", plus(check, image(format)));
            tool(false, "img", plus(check, image(format)));
        }
    }

    /// Querying an image needs no password.
    @Test
    void info_on_an_encrypted_image_matches_qemu() {
        for (String format : List.of("luks", "qcow2")) {
            String prefix = format.equals("qcow2") ? "encrypt.format=luks,encrypt." : "";
            String options = prefix + "key-secret=s," + prefix.replaceFirst(".*,", "") + "iter-time=10";
            String file = directory.resolve(format).toString();
            Tool.succeed("img", "create", "--object", SECRET, "-f", format, "-o", options, file, "1M");
            assertEquals(
                    Peer.run("qemu-img", "info", file).expectSuccess().output(), Tool.succeed("img", "info", file));
        }
    }

    @Test
    void a_password_can_be_replaced() {
        for (String format : List.of("luks", "qcow2")) {
            String prefix = format.equals("qcow2") ? "encrypt." : "";
            String file = directory.resolve(format).toString();
            String kind = prefix.isEmpty() ? "" : "encrypt.format=luks,";
            String effort = "%siter-time=10".formatted(prefix);
            List<String> secrets = List.of("--object", SECRET, "--object", "secret,id=t,data=new");
            String created = "%s%skey-secret=s,%s".formatted(kind, prefix, effort);
            tool(true, "img", with(secrets, "create", "-f", format, "-o", created, file, "1M"));

            String opened = "driver=%s,%skey-secret=%%s,file.filename=%s";
            String old = opened.formatted(format, prefix, file).formatted("s");
            String fresh = opened.formatted(format, prefix, file).formatted("t");
            String add = "%sstate=active,%<snew-secret=t,%s".formatted(prefix, effort);
            tool(false, "img", with(secrets, "amend", "-o", add, "--image-opts", old));
            String remove = "%sstate=inactive,%<sold-secret=".formatted(prefix);
            tool(false, "img", with(secrets, "amend", "-o", remove + "s", "--image-opts", fresh));

            tool(true, "io", with(secrets, "-c", "read 0 4k", "--image-opts", fresh));
            String[] gone = words("qemu-io", with(secrets, "-c", "read 0 4k", "--image-opts", old));
            assertEquals(1, Peer.run(gone).exit());
            String last = Tool.run(words("img", with(secrets, "amend", "-o", remove + "t", "--image-opts", fresh)))
                    .expectErrorLine();
            assertTrue(last.contains("last password"), last);
        }
    }

    /// The first of `arguments` stays the first.
    private static List<String> with(List<String> secrets, String... arguments) {
        List<String> all = new ArrayList<>(List.of(arguments));
        all.addAll(arguments[0].startsWith("-") ? 0 : 1, secrets);
        return all;
    }

    private static String[] words(String program, List<String> arguments) {
        List<String> command = new ArrayList<>(List.of(program));
        command.addAll(arguments);
        return command.toArray(String[]::new);
    }

    @Test
    void without_the_password_nothing_is_served() {
        String file = directory.resolve("disk").toString();
        Tool.succeed(
                "img",
                "create",
                "--object",
                SECRET,
                "-f",
                "qcow2",
                "-o",
                "encrypt.format=luks,encrypt.key-secret=s,encrypt.iter-time=10",
                file,
                "1M");
        String none = Lockstep.run("nbd", "-f", "qcow2", file).expectErrorLine();
        assertTrue(none.contains("encrypt.key-secret"), none);
        String wrong = Lockstep.run("nbd", "--object", "secret,id=s,data=guess", "--image-opts", image("qcow2"))
                .expectErrorLine();
        assertTrue(wrong.contains("the password is wrong"), wrong);
    }

    /// Returns random write commands, and applies them to the model too.
    private static List<String> writes(Random random, byte[] disk) {
        List<String> commands = new ArrayList<>();
        for (int count = 0; count < 12; count++) {
            int unit = random.nextBoolean() ? 512 : 1;
            int length = (1 + random.nextInt(200_000 / unit)) * unit;
            int offset = random.nextInt((disk.length - length) / unit) * unit;
            boolean zero = random.nextInt(4) == 0;
            int pattern = zero ? 0 : 1 + random.nextInt(255);
            Arrays.fill(disk, offset, offset + length, (byte) pattern);
            commands.add("write %s %d %d".formatted(zero ? "-z" : "-P " + pattern, offset, length));
        }
        return commands;
    }

    private void io(boolean qemu, String format, List<String> commands) {
        List<String> arguments = new ArrayList<>(List.of("--object", SECRET, "--image-opts"));
        commands.forEach(command -> arguments.addAll(List.of("-c", command)));
        tool(qemu, "io", plus(arguments, image(format)));
    }

    private String image(String format) {
        return "driver=%s,%skey-secret=s,file.filename=%s"
                .formatted(format, format.equals("qcow2") ? "encrypt." : "", directory.resolve("disk"));
    }

    private static List<String> plus(List<String> arguments, String last) {
        List<String> all = new ArrayList<>(arguments);
        all.add(last);
        return all;
    }

    private static void tool(boolean qemu, String name, List<String> arguments) {
        String[] command = words(qemu ? "qemu-" + name : name, arguments);
        Peer.Result result = qemu ? Peer.run(command) : Tool.run(command);
        // qemu-img 7.2 occasionally fails to benchmark its hash function and exits.
        for (int again = 0; again < 20 && result.errors().contains("CPU usage"); again++) {
            result = Peer.run(command);
        }
        result.expectSuccess();
    }
}
