package dev.lockstep.block;

/// Whether this process was started through a link with the name of one of QEMU's programs.
///
/// Such a process keeps those defaults of QEMU that libvirt and QEMU's tests depend on. The table in
/// `docs/qemu-links.md` lists them.
public final class QemuLink {
    private QemuLink() {}

    /// Returns the file name under which the launcher was started.
    public static String programName() {
        return System.getProperty("lockstep.name", "lockstep");
    }

    public static boolean isUsed() {
        return programName().startsWith("qemu-");
    }
}
