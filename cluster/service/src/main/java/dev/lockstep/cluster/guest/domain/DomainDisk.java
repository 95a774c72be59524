package dev.lockstep.cluster.guest.domain;

import dev.lockstep.cluster.volume.VhostSockets;
import dev.lockstep.colo.volume.FailureHold;
import dev.lockstep.colo.volume.ReadOnlyExports;
import java.io.IOException;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.stream.Stream;

/// A `<disk>` or the `<nvram>` of a [DomainXml]. Its methods change that document. Not thread-safe.
///
/// @param socket the NBD socket of the cluster
public record DomainDisk(Xml disk, Path socket) {
    /// How many seconds QEMU holds requests back while the service restarts.
    private static final String RECONNECT_DELAY = "60";

    /// A year, for a device whose failed request QEMU would not repeat: the UEFI variables, or a disk that does not
    /// stop.
    private static final String UNLIMITED_DELAY = "31536000";

    /// Without these, an I/O error reaches the guest instead of pausing it.
    private static final List<String> ERROR_POLICIES = List.of("error_policy", "rerror_policy");

    /// Returns the XML of a disk on a volume, as `virsh attach-device` accepts it.
    public static String xml(String target, String volume, Path socket) throws IOException {
        DomainDisk disk = new DomainDisk(Xml.parse("<disk device='disk'/>"), socket);
        disk.moveTo(volume);
        disk.disk.child("target").set("dev", target);
        return disk.disk.text();
    }

    /// Returns the destination with which `virsh blockcopy` moves this disk of an instance to a volume. libvirt takes
    /// only its source, and the device keeps its error policy.
    public String mirrorXml(String volume) throws IOException {
        Xml mirror = Xml.parse(xml(target(), volume, socket));
        mirror.child("source").child("reconnect").set("delay", reconnectDelay());
        return mirror.text();
    }

    /// libvirt applies `error_policy` to reads too, unless they have a policy of their own.
    private String reconnectDelay() {
        boolean stops = disk.get("driver", "error_policy").equals("stop")
                && List.of("", "stop").contains(disk.get("driver", "rerror_policy"));
        return stops ? RECONNECT_DELAY : UNLIMITED_DELAY;
    }

    private boolean hasErrorPolicy() {
        return ERROR_POLICIES.stream().anyMatch(it -> !disk.get("driver", it).isEmpty());
    }

    /// Whether it has the reconnect delay of [#mirrorXml] for a disk that does not stop.
    private boolean waitsWithoutLimit() {
        return disk.get("source/reconnect", "delay").equals(UNLIMITED_DELAY);
    }

    /// Whether it is as a pivot to the [#mirrorXml] leaves a disk without an error policy.
    public boolean isHalfMoved() {
        return waitsWithoutLimit() && !hasErrorPolicy();
    }

    /// Whether its guest gets errors while the NBD server is down, although no error policy asks for that.
    boolean failsInOutage() {
        return disk.get("type").equals("network") && !hasErrorPolicy() && !waitsWithoutLimit();
    }

    /// Returns the failures that would reach the guest, although no error policy asks for that. Without a policy, QEMU
    /// pauses a guest only for lack of space on a disk that it emulates itself.
    FailureHold.Scope holdScope() {
        if (isNvram() || disk.get("type").equals("vhostuser")) {
            return FailureHold.Scope.ALL;
        }
        return hasErrorPolicy() ? FailureHold.Scope.NONE : FailureHold.Scope.ALL_BUT_NO_SPACE;
    }

    private boolean isNvram() {
        return disk.element().getTagName().equals("nvram");
    }

    /// Returns the name of the device, such as `vda`.
    public String target() {
        return disk.get("target", "dev");
    }

    /// Whether the guest's writes to it must last.
    public boolean isWritable() {
        return !disk.has("readonly") && !disk.has("transient") && (disk.has("source") || !path().isEmpty());
    }

    /// Returns the volume that receives the writes; empty if the disk is outside the cluster.
    public Optional<String> volume() {
        return volumeOf(disk);
    }

    /// Returns the volume to which `virsh blockcopy` is copying the disk.
    public Optional<String> mirrorVolume() {
        return disk.first("mirror").flatMap(this::volumeOf);
    }

    /// Whether a block job is copying or committing the disk.
    public boolean hasMirror() {
        return disk.has("mirror");
    }

    /// Whether that job has copied all data.
    public boolean isMirrorReady() {
        return disk.get("mirror", "ready").equals("yes");
    }

    /// Returns the volumes of the disk and of its backing chain, from the top down.
    List<String> volumes() {
        return layers().stream().flatMap(it -> volumeOf(it).stream()).toList();
    }

    private List<Xml> layers() {
        List<Xml> layers = new ArrayList<>();
        for (Optional<Xml> layer = Optional.of(disk);
                layer.isPresent();
                layer = layer.get().first("backingStore")) {
            layers.add(layer.get());
        }
        return layers;
    }

    private Optional<String> volumeOf(Xml layer) {
        String prefix = VhostSockets.directory(socket) + "/";
        String path = layer.get("source", "path");
        if (layer.get("type").equals("vhostuser") && path.startsWith(prefix)) {
            return Optional.of(path.substring(prefix.length()));
        }
        boolean isVolume = layer.get("type").equals("network")
                && layer.get("source", "protocol").equals("nbd")
                && layer.get("source/host", "socket").equals(socket.toString());
        return isVolume ? Optional.of(ReadOnlyExports.volumeOf(layer.get("source", "name"))) : Optional.empty();
    }

    /// Returns its file or block device; empty if it has another kind of source.
    public String path() {
        String text = isNvram() ? disk.content().strip() : "";
        return Stream.of(disk.get("source", "file"), disk.get("source", "dev"), text)
                .filter(it -> !it.isEmpty())
                .findFirst()
                .orElse("");
    }

    /// Returns text that differs between two disks with different sources.
    public String source() {
        return String.join(
                " ",
                volume().orElse(path()),
                disk.get("source", "pool"),
                disk.get("source", "volume"),
                volume().isPresent() ? "" : disk.get("source", "name"));
    }

    /// Returns the image format, such as `qcow2`.
    public String format() {
        String format = disk.get("driver", "type") + disk.get("format");
        return format.isEmpty() ? "raw" : format;
    }

    /// Returns the file from which libvirt initialises the UEFI variables; empty if there is none.
    public String template() {
        return disk.get("template");
    }

    /// Whether QEMU passes discards on, and keeps a copy of the disk sparse.
    public boolean discards() {
        return disk.get("driver", "discard").equals("unmap");
    }

    /// Returns why a volume cannot replace this disk; empty if it can.
    public Optional<String> importObstacle() {
        if (layers().stream().anyMatch(it -> it.has("encryption") || it.has("source/encryption"))) {
            return Optional.of("it is encrypted, and a volume would hold its plain text");
        }
        if (disk.has("shareable") || disk.get("device").equals("lun")) {
            return Optional.of("it is shared with other guests, or passed through as a LUN");
        }
        return disk.has("source/slices") ? Optional.of("it is a slice of its source") : Optional.empty();
    }

    /// Returns why it cannot be a vhost-user-blk device; empty if it can.
    public Optional<String> vhostUserObstacle() {
        if (!disk.get("target", "bus").equals("virtio")) {
            return Optional.of("its bus is not virtio");
        }
        return Stream.of("serial", "iotune", "blockio", "geometry")
                .filter(disk::has)
                .findFirst()
                .map("it has a <%s>, which vhost-user-blk does not support"::formatted);
    }

    /// Returns the settings that libvirt changes only when the guest is started.
    String connection() {
        return disk.get("type") + " " + disk.get("driver", "error_policy");
    }

    /// Makes a volume with the same content the source, over NBD.
    public void moveTo(String volume) {
        if (isNvram()) {
            disk.setContent("").unset("template", "templateFormat");
        } else {
            // Native AIO and the metadata cache apply only to local images.
            Xml driver = disk.remove("source", "backingStore", "auth", "driver/metadata_cache")
                    .child("driver")
                    .unset("io", "copy_on_read", "discard_no_unref")
                    .set("name", "qemu")
                    .set("type", "raw")
                    .set("cache", "none");
            if (driver.get("discard").isEmpty()) {
                driver.set("discard", "unmap");
            }
        }
        setSource(volume);
    }

    /// Gives an element without a source that of a volume, over NBD.
    void setSource(String volume) {
        disk.set("type", "network")
                .child("source")
                .set("protocol", "nbd")
                .set("name", volume)
                .child("host")
                .set("transport", "unix")
                .set("socket", socket.toString());
        boolean _ = addOutageSettings();
    }

    /// Gives a disk that is on a volume over NBD all settings of [#moveTo].
    public void completeMove() {
        volume().filter(_ -> disk.get("type").equals("network")).ifPresent(this::moveTo);
    }

    /// Makes a disk that is on a volume a vhost-user-blk device.
    void useVhostUser() {
        String path = VhostSockets.of(socket, volume().orElseThrow()).toString();
        disk.remove("driver", "source", "backingStore").set("type", "vhostuser").set("snapshot", "no");
        disk.child("driver").set("name", "qemu").set("type", "raw");
        disk.child("source")
                .set("type", "unix")
                .set("path", path)
                .child("reconnect")
                .set("enabled", "yes")
                .set("timeout", "1");
    }

    /// Adds the missing settings that let a guest wait for a volume over NBD. Returns whether any was missing.
    boolean addOutageSettings() {
        if (volume().isEmpty() || !disk.get("type").equals("network")) {
            return false;
        }
        boolean needsPolicy = disk.has("driver") && !hasErrorPolicy() && !Medium.isIn(this);
        if (needsPolicy) {
            ERROR_POLICIES.forEach(it -> disk.child("driver").set(it, "stop"));
        }
        boolean reconnects = disk.has("source/reconnect");
        if (!reconnects) {
            disk.child("source").child("reconnect").set("delay", reconnectDelay());
        }
        return !reconnects || needsPolicy;
    }

    /// Returns the NBD socket that the disk's source implies, if that names one of some volumes.
    Optional<Path> socketOf(Set<String> volumes) {
        String vhostSocket = disk.get("source", "path").replaceFirst("\\.vhost/[^/]+$", ".sock");
        return Stream.of(disk.get("source/host", "socket"), vhostSocket)
                .map(Path::of)
                .filter(it -> new DomainDisk(disk, it)
                        .volume()
                        .filter(volumes::contains)
                        .isPresent())
                .findFirst();
    }

    /// Connects the disk's volumes through another NBD socket.
    void relocate(Path next) {
        for (Xml layer : layers()) {
            volumeOf(layer).ifPresent(name -> {
                if (layer.get("type").equals("network")) {
                    layer.child("source").child("host").set("socket", next.toString());
                } else {
                    layer.child("source")
                            .set("path", VhostSockets.of(next, name).toString());
                }
            });
        }
    }

    /// Replaces each use of a volume's name.
    void rename(Map<String, String> names) {
        for (Xml layer : layers()) {
            volumeOf(layer).map(names::get).ifPresent(name -> {
                if (layer.get("type").equals("network")) {
                    layer.child("source").set("name", name);
                } else {
                    layer.child("source")
                            .set("path", VhostSockets.of(socket, name).toString());
                }
            });
        }
    }
}
