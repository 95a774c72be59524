package dev.lockstep.block.filter.copybeforewrite;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.bitmap.DirtyBitmap;
import dev.lockstep.block.filter.FilterDevice;
import dev.lockstep.block.graph.EncryptionRule;
import dev.lockstep.block.graph.FleecingImage;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.graph.Node;
import dev.lockstep.block.open.Edge;
import dev.lockstep.block.open.NodeOptions;
import dev.lockstep.block.open.Opener;
import dev.lockstep.block.open.OptionReader;
import dev.lockstep.block.overlay.BufferOverlay;
import dev.lockstep.block.overlay.ByteBudget;
import java.time.Duration;
import java.util.Set;

/// Opens the `copy-before-write` driver. docs/filters.md lists its options.
public final class CopyBeforeWriteOpener {
    private CopyBeforeWriteOpener() {}

    /// Sends zeroes to the server even where it reports a hole, which may be one of the disk below a fleecing image.
    private static final class RemoteTarget extends FilterDevice {
        RemoteTarget(Gate target) {
            super(target);
        }

        @Override
        public void zero(long offset, long length, Set<WriteFlag> flags) throws BlockException {
            super.zero(offset, length, WriteFlag.without(flags, WriteFlag.MAY_UNMAP));
        }
    }

    /// Reads the options.
    public static Opener.Opening read(NodeOptions options) throws BlockException {
        Edge file = options.watched("file");
        Edge target = options.child("target");
        OnCbwError onError = options.choice("on-cbw-error", OnCbwError.class, OnCbwError.BREAK_GUEST_WRITE);
        Duration timeout = Duration.ofSeconds(options.number("cbw-timeout", 0, Integer.MAX_VALUE, 0));
        int clusterBytes = CopyBeforeWrite.clusterBytes(options.bytes("min-cluster-size", 0));
        boolean decrypt = options.bool("decrypt", false);
        OptionReader only = options.has("bitmap") ? options.group("bitmap") : null;
        String node = only == null ? "" : only.text("node");
        String name = only == null ? "" : only.text("name");
        return () -> {
            Gate disk = file.gate();
            if (target.gate().size() != disk.size()) {
                throw options.invalid("%s has %d bytes and the disk has %d: the sizes must be equal"
                        .formatted(target.gate().description(), target.gate().size(), disk.size()));
            }
            Node source = file.node();
            Node copy = target.node();
            if (!decrypt && source != null && copy != null) {
                EncryptionRule.check(source, copy, EncryptionRule.DECRYPT_ARGUMENT);
            }
            BlockDevice store = target.skipsRemoteHoles() ? new RemoteTarget(target.gate()) : target.gate();
            FleecingImage fleecing = target.asTargetFor(file);
            BufferOverlay before = new BufferOverlay(
                    "old bytes of " + disk.description(),
                    disk,
                    FleecingStore.of(store, fleecing),
                    clusterBytes,
                    ByteBudget.unlimited());
            CopyBeforeWrite filter = new CopyBeforeWrite(disk, before, onError, timeout);
            filter.beforeLoss(fleecing::invalidate);
            if (only != null) {
                Node marked = file.nodeBeside(node);
                if (marked == null || marked.device().size() != disk.size()) {
                    throw options.invalid(
                            "there is no node '%s' of the disk's size; specify the node that has the bitmap '%s'"
                                    .formatted(node, name));
                }
                DirtyBitmap bitmap = marked.bitmaps().existing(name);
                filter.keepOnly(bitmap.bits(), bitmap.granularity());
            }
            return filter;
        };
    }
}
