package dev.lockstep.block.filter.copyonread;

import static org.junit.jupiter.api.Assertions.assertEquals;

import dev.lockstep.block.Host;
import dev.lockstep.block.NeedsPeers;
import dev.lockstep.block.Seeds;
import dev.lockstep.block.filter.Script;
import dev.lockstep.block.filter.Script.Kind;
import dev.lockstep.block.filter.Tree;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardCopyOption;
import java.util.ArrayList;
import java.util.List;
import java.util.Random;
import java.util.Set;
import java.util.TreeSet;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/// Tests that copy-on-read populates the same clusters of the top image as QEMU does.
@NeedsPeers
class CopyOnReadPeerTest {
    private static final int DISK_BYTES = 512 << 10;
    private static final int CLUSTER_BYTES = 4096;

    private static final Pattern OWN_DATA =
            Pattern.compile("\"start\": (\\d+), \"length\": (\\d+), \"depth\": 0, .*\"data\": true");

    private static final Pattern OWN =
            Pattern.compile("\"start\": (\\d+), \"length\": (\\d+), \"depth\": 0, \"present\": true");

    @TempDir
    Path directory;

    private final Random random = new Random(Seeds.next("CopyOnReadPeerTest"));

    private Path image(String name, String cluster, String... backing) throws Exception {
        Path image = directory.resolve(name);
        Host.run(
                "qemu-img",
                "create",
                "-q",
                "-f",
                "qcow2",
                "-o",
                "cluster_size=" + cluster,
                image.toString(),
                Integer.toString(DISK_BYTES));
        if (backing.length > 0) {
            Host.run("qemu-img", "rebase", "-u", "-f", "qcow2", "-F", "qcow2", "-b", backing[0], image.toString());
        }
        return image;
    }

    /// Creates a chain of three images, of which the lower two are partly allocated.
    private Path chain() throws Exception {
        List<Kind> kinds = List.of(Kind.WRITE, Kind.WRITE, Kind.ZERO);
        Path base = image("base", "4096");
        Script.random(random, kinds, 30, DISK_BYTES, 4096)
                .runByQemu("driver=qcow2,file.driver=file,file.filename=" + base);
        Path middle = image("middle", "8192", "base");
        Script.random(random, kinds, 10, DISK_BYTES, 4096)
                .runByQemu("driver=qcow2,file.driver=file,file.filename=" + middle);
        return image("top", "4096", "middle");
    }

    @Test
    void only_the_ranges_read_are_copied_to_the_top_image() throws Exception {
        Path top = chain();
        Path other = directory.resolve("other");
        for (String bottom : List.of("", "bottom=middle,")) {
            Files.copy(top, other, StandardCopyOption.REPLACE_EXISTING);
            List<Kind> kinds = List.of(Kind.READ, Kind.READ, Kind.READ, Kind.WRITE);
            Script script = Script.random(random, kinds, 12, DISK_BYTES, 512);
            List<String> expected = script.runByQemu(copying(other, bottom));
            Path ours = directory.resolve("ours");
            Files.copy(top, ours, StandardCopyOption.REPLACE_EXISTING);
            try (Tree tree = Tree.of(copying(ours, bottom))) {
                assertEquals(expected, script.run(tree.gate()), script::toString);
            }
            assertEquals(data(other), data(ours), () -> bottom + script);
            assertEquals(own(other), own(ours), () -> bottom + script);
            Host.run("qemu-img", "compare", ours.toString(), other.toString());
            Host.run("qemu-img", "check", ours.toString());
        }
    }

    private static String copying(Path image, String bottom) {
        return "driver=copy-on-read,%sfile.driver=qcow2,file.backing.node-name=middle,file.file.driver=file,file.file.filename=%s"
                .formatted(bottom, image);
    }

    /// Returns the clusters allocated in the top image, including zero clusters that no layer had allocated.
    private static Set<Integer> own(Path image) throws Exception {
        Set<Integer> found = new TreeSet<>();
        Matcher own = OWN.matcher(Host.run("qemu-img", "map", "--output=json", image + ""));
        while (own.find()) {
            int start = Integer.parseInt(own.group(1));
            int end = start + Integer.parseInt(own.group(2));
            for (int at = start; at < end; at += CLUSTER_BYTES) {
                found.add(at);
            }
        }
        return found;
    }

    /// Returns the top image's data clusters, excluding those that contain only zeroes. The implementations
    /// differ there: one copies a whole run as data if any cluster is non-zero, and the other decides per
    /// cluster.
    private List<Integer> data(Path image) throws Exception {
        Path raw = directory.resolve("raw");
        Host.run("qemu-img", "convert", "-O", "raw", image.toString(), raw.toString());
        ByteBuffer content = ByteBuffer.wrap(Files.readAllBytes(raw));
        List<Integer> found = new ArrayList<>();
        Matcher own = OWN_DATA.matcher(Host.run("qemu-img", "map", "--output=json", image + ""));
        while (own.find()) {
            int start = Integer.parseInt(own.group(1));
            int end = start + Integer.parseInt(own.group(2));
            for (int at = start; at < end; at += CLUSTER_BYTES) {
                if (!content.slice(at, CLUSTER_BYTES).equals(ByteBuffer.allocate(CLUSTER_BYTES))) {
                    found.add(at);
                }
            }
        }
        return found;
    }
}
