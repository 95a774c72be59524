package dev.lockstep.block.rbd;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.clientlib.LibraryDevice;
import dev.lockstep.block.file.CacheMode;
import dev.lockstep.block.open.NodeOptions;
import dev.lockstep.block.open.Opener;
import dev.lockstep.block.open.OptionReader;
import dev.lockstep.block.open.Secrets;
import java.util.ArrayList;
import java.util.Base64;
import java.util.HashMap;
import java.util.List;
import java.util.Map;

/// The driver `rbd`, which opens an image in a Ceph cluster with QEMU's options.
///
/// | option | meaning |
/// |---|---|
/// | `pool`, `namespace`, `image`, `snapshot` | the image; a snapshot is read-only |
/// | `user` | the Ceph user without `client.`; the default is `admin` |
/// | `conf` | the configuration file; Ceph's search path by default |
/// | `server.N.host`, `.port` | monitors, which replace those of the configuration file |
/// | `key-secret` | the secret with the user's key, instead of a keyring |
/// | `auth-client-required` | the acceptable methods: `cephx`, `none` |
/// | `encrypt.format` | `luks`, `luks2` or `luks-any`, for an image that librbd encrypts |
/// | `encrypt.key-secret` | the secret with its password |
/// | `encrypt.parent` | the encryption of a clone's parent, if it differs |
/// | `filename` | `rbd:POOL/IMAGE@SNAPSHOT:id=USER:conf=FILE`, instead of those options |
/// | `create` | on: creates an empty image, which must not exist (not in QEMU) |
/// | `cluster-size` | the object size of a new image; the cluster's setting by default |
///
/// @param secrets looks up keys and passwords by ID
public record RbdOpener(Secrets secrets) implements Opener {
    private static final int PORT_MAX = 65535;
    private static final long OBJECT_BYTES_MIN = 4 << 10;
    private static final long OBJECT_BYTES_MAX = 32 << 20;

    @Override
    public Opening read(NodeOptions options) throws BlockException {
        return read(options, false);
    }

    /// Reads the options.
    ///
    /// @param unshared whether opening for writing fails if another client has the image open
    public Opening read(NodeOptions options, boolean unshared) throws BlockException {
        RbdPlace named = options.has("filename")
                ? RbdPlace.parse(options.text("filename"))
                : new RbdPlace(
                        options.text("pool"),
                        textOrNone(options, "namespace"),
                        options.text("image"),
                        textOrNone(options, "snapshot"),
                        options.textOrNull("user"),
                        options.textOrNull("conf"),
                        Map.of());
        // librbd's cache acknowledges writes that the cluster may then reject.
        boolean isUnsafe = options.common().cache() == CacheMode.UNSAFE;
        Map<String, String> settings = new HashMap<>();
        settings.put("rbd_cache", Boolean.toString(isUnsafe));
        long objectBytes = options.bytes("cluster-size", 0);
        boolean create = options.bool("create", false);
        if (options.has("cluster-size")
                && (Long.bitCount(objectBytes) != 1
                        || objectBytes < OBJECT_BYTES_MIN
                        || objectBytes > OBJECT_BYTES_MAX)) {
            throw options.invalid(
                    "'%s' must be a power of two from 4K to 32M".formatted(options.whole("cluster-size")));
        }
        if (objectBytes > 0 && !create) {
            throw options.invalid(
                    "'%s' applies only when an image is created".formatted(options.whole("cluster-size")));
        }
        if (objectBytes > 0) {
            settings.put("rbd_default_order", Integer.toString(Long.numberOfTrailingZeros(objectBytes)));
        }
        settings.putAll(named.settings());
        settings.putAll(connection(options));
        RbdPlace place = named.with(settings);
        boolean readOnly = options.common().readOnly() || !place.snapshot().isEmpty();
        Encryption encryption = Encryption.read(options.group("encrypt"), this::secret);
        if (create && !place.snapshot().isEmpty()) {
            throw options.invalid(
                    "cannot create %s: it names a snapshot; use 'rbd snap create'".formatted(place.text()));
        }
        if (create
                && encryption != null
                && (encryption.format() == Encryption.Format.LUKS_ANY || encryption.parent() != null)) {
            throw options.invalid("a new image needs 'encrypt.format' luks or luks2, and has no 'encrypt.parent'");
        }
        return Opening.at(
                place.text(),
                () -> LibraryDevice.open(
                        () -> RbdImage.open(place, encryption, readOnly, create, unshared && !readOnly),
                        readOnly,
                        isUnsafe));
    }

    private static String textOrNone(NodeOptions options, String key) throws BlockException {
        String text = options.textOrNull(key);
        return text == null ? "" : text;
    }

    private byte[] secret(OptionReader options, String key) throws BlockException {
        String name = options.text(key);
        byte[] found = secrets.find(name);
        if (found == null) {
            throw options.invalid("there is no secret '%s'".formatted(name));
        }
        return found;
    }

    private Map<String, String> connection(NodeOptions options) throws BlockException {
        Map<String, String> settings = new HashMap<>();
        List<String> monitors = new ArrayList<>();
        for (OptionReader server : options.groups("server")) {
            String host = server.text("host");
            String literal = host.contains(":") && !host.startsWith("[") ? "[" + host + "]" : host;
            long port = server.number("port", 0, PORT_MAX, 0);
            monitors.add(port == 0 ? literal : literal + ":" + port);
        }
        if (!monitors.isEmpty()) {
            settings.put("mon_host", String.join(",", monitors));
        }
        if (options.has("key-secret")) {
            byte[] key = secret(options, "key-secret");
            settings.put("key", Base64.getEncoder().encodeToString(key));
        }
        List<String> modes = options.texts("auth-client-required");
        for (String mode : modes) {
            if (!mode.equals("cephx") && !mode.equals("none")) {
                throw options.invalid("'%s' does not accept '%s'; use cephx or none"
                        .formatted(options.whole("auth-client-required"), mode));
            }
        }
        if (!modes.isEmpty()) {
            settings.put("auth_client_required", String.join(";", modes));
        }
        return settings;
    }
}
