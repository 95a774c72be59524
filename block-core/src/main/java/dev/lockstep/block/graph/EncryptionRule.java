package dev.lockstep.block.graph;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.QemuLink;
import dev.lockstep.block.Urls;
import java.util.List;
import java.util.Set;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;

/// The rule for everything that stores a disk's data: keep the encryption, or refuse.
///
/// It sees only the encryption of the open graph, and not that of a remote server or of the kernel. No method does I/O.
public final class EncryptionRule {
    /// The remedy of a command that has the option `--decrypt`.
    public static final String DECRYPT_OPTION = "Pass --decrypt to allow that";

    /// The remedy of a monitor command that has the argument `decrypt`.
    public static final String DECRYPT_ARGUMENT = "Use an encrypted image, or pass decrypt=true";

    private EncryptionRule() {}

    /// Whether any part of a disk is encrypted: a layer of its chain, or a node below a filter or a quorum.
    public static boolean isEncrypted(Node disk) {
        return isEncrypted(disk, null);
    }

    /// Whether any part of a disk above a backing image is encrypted.
    ///
    /// @param base the highest image that does not count; null for the whole chain
    public static boolean isEncrypted(Node disk, @Nullable Node base) {
        return !disk.equals(base)
                && (disk.bare().encrypts()
                        || children(disk, Set.of("target")).stream().anyMatch(child -> isEncrypted(child, base)));
    }

    /// Whether everything that is written to a node is stored encrypted. Its backing images do not count.
    public static boolean encryptsWrites(Node target) {
        List<Node> storage = children(target, Set.of("target", "backing"));
        return target.bare().encrypts()
                || (!storage.isEmpty() && storage.stream().allMatch(EncryptionRule::encryptsWrites));
    }

    /// Refuses to store a disk's data as plain text if the disk is encrypted, except under a [QemuLink].
    ///
    /// @param target what would store the data, such as a file name
    /// @param remedy a sentence without its full stop, such as [#DECRYPT_OPTION]
    public static void checkPlainTarget(Node disk, String target, String remedy) throws BlockException {
        if (!QemuLink.isUsed() && isEncrypted(disk)) {
            throw refusal(target, remedy);
        }
    }

    /// Calls [#checkPlainTarget] unless an open target encrypts what is written to it.
    public static void check(Node disk, Node target, String remedy) throws BlockException {
        checkAbove(disk, null, target, remedy);
    }

    /// Applies [#check] to a target that receives only the data above a backing image.
    ///
    /// @param base as for [#isEncrypted(Node, Node)]
    public static void checkAbove(Node disk, @Nullable Node base, Node target, String remedy) throws BlockException {
        if (!QemuLink.isUsed() && isEncrypted(disk, base) && !encryptsWrites(target)) {
            throw refusal(target.filename().isEmpty() ? "node '%s'".formatted(target) : target.filename(), remedy);
        }
    }

    /// Applies [#check] to the highest images of a chain, each of which receives data of the images below it.
    public static void checkOverlays(Node top, int count, String remedy) throws BlockException {
        Node overlay = top;
        for (int layer = 0; layer < count && overlay != null; layer++) {
            check(overlay, overlay, remedy);
            Gate backing = overlay.children().get("backing");
            overlay = backing == null ? null : backing.node();
        }
    }

    /// Returns the error of [#checkPlainTarget].
    public static BlockException refusal(String target, String remedy) {
        return new BlockException(
                Kind.DENIED,
                "%s would store the data of an encrypted disk as plain text. %s"
                        .formatted(Urls.redact(target), remedy));
    }

    /// Returns a node's children, except those in some roles. The role `target` receives a copy, and is not the disk.
    private static List<Node> children(Node node, Set<String> omittedRoles) {
        return node.children().entrySet().stream()
                .filter(edge -> !omittedRoles.contains(edge.getKey()))
                .flatMap(edge -> Stream.ofNullable(edge.getValue().node()))
                .toList();
    }
}
