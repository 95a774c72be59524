package dev.lockstep.nbd;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.Capabilities;
import dev.lockstep.block.graph.Gate;
import java.nio.charset.StandardCharsets;
import java.util.ArrayList;
import java.util.List;

/// A block device that is exported under a name.
///
/// @param name the export name; the empty name is the default export
/// @param description shown in listings; may be empty
/// @param root the gate that all client requests pass. It belongs to this export alone, so quiescing it stops only
///     these clients. A read-only export has a [Gate#readOnly] gate
/// @param tlsOnly whether the export is visible and usable only over TLS
/// @param minimumBlockSize the required alignment of offsets and lengths, a power of two up to
///     [#MINIMUM_BLOCK_SIZE_MAX]. It is enforced only for clients that negotiate block sizes; others, such as older
///     kernels, may send unaligned requests
/// @param resizable whether clients may resize the export. It should then have one client, because other clients
///     keep the size from their handshake
/// @param contexts the metadata contexts for BLOCK_STATUS, with distinct names
/// @param statistics counts the clients' requests
public record Export(
        String name,
        String description,
        Gate root,
        boolean tlsOnly,
        int minimumBlockSize,
        boolean resizable,
        List<MetaContext> contexts,
        RequestStatistics statistics) {
    /// The largest minimum that the protocol allows.
    public static final int MINIMUM_BLOCK_SIZE_MAX = 64 << 10;

    /// Checks the arguments against the protocol's limits.
    public Export {
        requireShort("name", name);
        requireShort("description", description);
        contexts = List.copyOf(contexts);
        contexts.forEach(context -> requireShort("context " + context.name(), context.name()));
        if (Integer.bitCount(minimumBlockSize) != 1 || minimumBlockSize > MINIMUM_BLOCK_SIZE_MAX) {
            throw new IllegalArgumentException("a minimum block size of %d bytes; NBD allows powers of two up to %d"
                    .formatted(minimumBlockSize, MINIMUM_BLOCK_SIZE_MAX));
        }
    }

    /// Creates an export that does not require TLS, accepts any alignment, and offers `base:allocation`.
    public Export(String name, String description, Gate root) {
        this(name, description, root, false, 1, false, List.of(MetaContext.allocation(root)), new RequestStatistics());
    }

    /// Creates an export without a description.
    public Export(String name, Gate root) {
        this(name, "", root);
    }

    /// Creates an export of a device, with a new gate.
    public Export(String name, BlockDevice device) {
        this(name, new Gate(device));
    }

    /// Returns the same export under another name.
    public Export withName(String other) {
        return new Export(other, description, root, tlsOnly, minimumBlockSize, resizable, contexts, statistics);
    }

    /// Returns a copy that requires TLS.
    public Export withTlsOnly() {
        return with(true, minimumBlockSize, resizable, contexts);
    }

    /// Returns a copy with one more metadata context.
    public Export withContext(MetaContext context) {
        List<MetaContext> more = new ArrayList<>(contexts);
        more.add(context);
        return with(tlsOnly, minimumBlockSize, resizable, more);
    }

    /// Returns a copy with the given minimum block size in bytes.
    public Export withMinimumBlockSize(int bytes) {
        return with(tlsOnly, bytes, resizable, contexts);
    }

    /// Returns a copy that clients may resize, if the device and its permissions allow it.
    public Export withResizing() {
        return with(tlsOnly, minimumBlockSize, true, contexts);
    }

    private Export with(boolean onlyTls, int minimum, boolean mayResize, List<MetaContext> newContexts) {
        return new Export(name, description, root, onlyTls, minimum, mayResize, newContexts, statistics);
    }

    /// Returns whether writes are rejected.
    public boolean readOnly() {
        return root.capabilities().readOnly();
    }

    /// Returns the size that new clients receive: the device's current size, rounded down to whole blocks.
    public long size() {
        return root.remeasure() & -minimumBlockSize;
    }

    /// Returns the transmission flags to advertise.
    ///
    /// @param manyConnections whether the server would accept a second connection to this export
    /// @param style the negotiated header style
    /// @param contexts whether the client selected metadata contexts of this export
    public int transmissionFlags(boolean manyConnections, HeaderStyle style, boolean contexts) {
        Capabilities capabilities = root.capabilities();
        int flags = NbdProtocol.FLAG_HAS_FLAGS
                | NbdProtocol.FLAG_SEND_FLUSH
                | NbdProtocol.FLAG_SEND_FUA
                | NbdProtocol.FLAG_SEND_CACHE;
        flags |= capabilities.readOnly()
                ? NbdProtocol.FLAG_READ_ONLY
                : NbdProtocol.FLAG_SEND_TRIM | NbdProtocol.FLAG_SEND_WRITE_ZEROES | NbdProtocol.FLAG_SEND_FAST_ZERO;
        if (resizable && !capabilities.readOnly()) {
            flags |= NbdProtocol.FLAG_SEND_RESIZE;
        }
        if (manyConnections && (capabilities.sharedFlush() || capabilities.readOnly())) {
            flags |= NbdProtocol.FLAG_CAN_MULTI_CONN;
        }
        if (style.chunks()) {
            flags |= NbdProtocol.FLAG_SEND_DF;
        }
        if (style == HeaderStyle.EXTENDED && contexts) {
            flags |= NbdProtocol.FLAG_BLOCK_STATUS_PAYLOAD;
        }
        return flags;
    }

    /// Returns the preferred block size in bytes.
    public int preferredBlockSize() {
        int preferred = root.capabilities().preferredBlockSize();
        return Math.max(Math.max(preferred, minimumBlockSize), NbdProtocol.PREFERRED_BLOCK_BYTES_MIN);
    }

    private static void requireShort(String what, String text) {
        int bytes = text.getBytes(StandardCharsets.UTF_8).length;
        if (bytes > NbdProtocol.STRING_BYTES_MAX) {
            throw new IllegalArgumentException("the %s of an export has %d bytes; NBD allows %d"
                    .formatted(what, bytes, NbdProtocol.STRING_BYTES_MAX));
        }
    }
}
