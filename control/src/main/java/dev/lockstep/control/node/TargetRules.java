package dev.lockstep.control.node;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.QemuLink;
import dev.lockstep.block.graph.EncryptionRule;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.graph.Node;
import dev.lockstep.block.open.BlankCheck;
import dev.lockstep.block.open.ImageName;
import dev.lockstep.block.open.Inherited;
import dev.lockstep.block.open.Option;
import dev.lockstep.block.open.Options;
import dev.lockstep.block.qcow2.Qcow2Device;
import dev.lockstep.block.qcow2.layout.Header;
import dev.lockstep.control.lookup.Names;
import dev.lockstep.image.Drivers;
import dev.lockstep.image.NeededFiles;
import dev.lockstep.image.NewOverlayImage;
import dev.lockstep.image.NewOverlayImage.Below;
import dev.lockstep.image.OpenImage;
import dev.lockstep.image.OverwrittenData;
import dev.lockstep.image.ReplicatedDisk;
import dev.lockstep.image.UserObjects;
import dev.lockstep.image.switches.CopyClaim;
import dev.lockstep.image.switches.ImagePlace;
import dev.lockstep.image.switches.NamedImage;
import dev.lockstep.image.switches.SwitchRecord.Start;
import dev.lockstep.image.switches.SwitchStore;
import java.io.File;
import java.io.IOException;
import java.util.Optional;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;

/// Applies [BlankCheck] and [EncryptionRule] to the targets of snapshots and jobs.
///
/// The checks may take long. They run on the thread of one monitor client or job, and never while a node is drained.
public record TargetRules(Names names, NodeCommands nodes, UserObjects objects) {
    /// Creates an empty image for the data of a disk, with the disk's size, access rights and secret.
    ///
    /// @param file options whose `file` locates the image
    /// @param below its backing image, or null
    /// @return the options that open the image
    public Options create(Node disk, Options file, String format, @Nullable Node below, TargetConsent consent)
            throws IOException {
        names.exports().requireForeign(file);
        nodes.switches().requireOutsidePair(file);
        String location = ImagePlace.locate(file);
        Option secret =
                consent.decrypt() || QemuLink.isUsed() ? null : secret(disk).orElse(null);
        Options encryption = secret == null ? Options.EMPTY : withSecret(Options.EMPTY, format, secret);
        if (encryption.isEmpty() && !consent.decrypt()) {
            EncryptionRule.checkPlainTarget(
                    disk, "a new %s image".formatted(format), "Pass format=qcow2, or decrypt=true to allow that");
        }
        Options image = (secret == null ? file : withSecret(file, format, secret)).with("driver", format);
        Below backing = below == null ? null : nodes.nodeNames().asBacking(below);
        BlankCheck check = TargetConsent.check(consent.force(), BlankCheck.Observer.NONE);
        if (!check.isForced() && (isOwn(disk, location) || (backing != null && isEmptyOverlay(image, backing)))) {
            check = BlankCheck.FORCED;
        }
        NeededFiles needed = new NeededFiles().add(names.graph(), disk);
        NewOverlayImage.make(
                file,
                format,
                disk.device().size(),
                backing,
                new NewOverlayImage.Protection(needed, check, encryption, objects));
        return image;
    }

    /// Returns the secret of the highest encrypted node of a disk.
    public Optional<Option> secret(Node disk) {
        if (disk.bare().encrypts()) {
            String key = disk.driver().equals("luks") ? "key-secret" : "encrypt.key-secret";
            return Optional.ofNullable(nodes.described(disk).find(key));
        }
        return disk.children().entrySet().stream()
                .filter(child -> !child.getKey().equals("target"))
                .flatMap(child -> Stream.ofNullable(names.graph().target(child.getValue())))
                .flatMap(child -> secret(child).stream())
                .findFirst();
    }

    /// Adds the options that create and open an encrypted image, if its format has them.
    public static Options withSecret(Options image, String format, Option secret) {
        return switch (format) {
            case "luks" -> image.with("key-secret", secret);
            case "qcow2" -> image.with("encrypt.format", "luks").with("encrypt.key-secret", secret);
            default -> image;
        };
    }

    /// Whether the storage at a location holds an unfinished copy of a disk, or the disk's former image.
    public boolean isOwn(Node disk, String location) throws IOException {
        return !location.isEmpty() && (new CopyClaim(locate(disk), location).exists() || isFormerFile(disk, location));
    }

    /// Whether a disk has left a file that is unchanged since. A device or an export does not show whether it is
    /// reused.
    private boolean isFormerFile(Node disk, String location) throws IOException {
        NamedImage former = new NamedImage(SwitchStore.HOST, location, Start.NONE, true);
        return former.leadsTo(locate(disk)) && former.isProtected() && new File(location).isFile();
    }

    /// Returns the location of a node's top image, as [ImagePlace#locate] does.
    public String locate(Node node) {
        return ImagePlace.locate(nodes.nodeNames().asChild(image(node)));
    }

    private Node image(Node node) {
        return ImageChain.of(names.graph(), node).imageAt(node);
    }

    /// Whether an image is an unwritten overlay of a backing image, such as a failed transaction leaves.
    private boolean isEmptyOverlay(Options image, Below backing) throws IOException {
        Options alone = image.with("backing", new Option.Nothing());
        try (OpenImage opened = OpenImage.open(alone, Inherited.NOTHING.withReadOnly(true), Drivers.all(objects))) {
            Header header = opened.image().bare() instanceof Qcow2Device overlay ? overlay.header() : null;
            String recorded = header == null || header.snapshotCount() > 0 ? null : header.backingFile();
            if (recorded == null) {
                return false;
            }
            String name = ImageName.relativeTo(opened.image().filename(), recorded);
            return (name.equals(backing.file()) || NeededFiles.isSameFile(name, backing.file()))
                    && !ReplicatedDisk.hasOwnData(opened.connect(true));
        } catch (BlockException _) {
            return false;
        }
    }

    /// Fails unless an open node may be overwritten. Its backing images are not written, and may have data.
    public void requireBlank(Node target, BlankCheck check) throws IOException {
        if (check.isForced()) {
            return;
        }
        Node image = image(target);
        String name = image.filename().isEmpty() ? "node '%s'".formatted(target) : image.filename();
        Gate disk = new Gate(target.device());
        if (image.driver().equals("luks") || ImageChain.below(names.graph(), image) != null) {
            new OverwrittenData(image, disk, null).requireNone(check, name, 0, disk.size());
        } else {
            check.requireBlank(disk, name);
        }
    }
}
