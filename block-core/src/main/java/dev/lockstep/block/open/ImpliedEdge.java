package dev.lockstep.block.open;

import static java.util.Objects.requireNonNull;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.graph.Access;
import dev.lockstep.block.graph.Access.Sharing;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.graph.Node;
import dev.lockstep.block.http.HttpFile;
import dev.lockstep.block.qcow2.layout.Header;
import java.util.ArrayList;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import org.jspecify.annotations.Nullable;

/// A child that an image may name itself, such as a qcow2 backing file. The options can override or
/// disable it. Only the driver can read the image's own reference, so it requests the child while
/// it opens the image.
public final class ImpliedEdge {
    /// The role of the child.
    enum Role {
        /// The backing image, opened read-only. Its format is probed unless the parent records it.
        /// A relative name refers to the directory of the parent's file.
        BACKING("backing", "backing file", true),
        /// An external data file without a format. A relative name refers to the current directory,
        /// as in QEMU.
        DATA("data-file", "data file", false),
        /// An external data file whose relative name refers to the directory of the parent's file.
        DATA_BESIDE("data-file", "data file", true),
        /// One of several data files: `extents.0` and so on.
        EXTENT("extents", "extent", true);

        private final String key;
        private final String title;
        private final boolean beside;

        Role(String key, String title, boolean beside) {
            this.key = key;
            this.title = title;
            this.beside = beside;
        }

        /// Returns whether the child is raw data and not an image.
        boolean isData() {
            return this != BACKING;
        }

        String key() {
            return key;
        }

        /// Returns which other users may write to the child.
        Sharing sharing() {
            return isData() ? Sharing.NOBODY : Sharing.ANYBODY;
        }
    }

    /// What the options specify for the child.
    sealed interface Choice {}

    /// The image names the child, and these options are added.
    record Completed(Options with) implements Choice {}

    /// The options disable the child.
    record Absent() implements Choice {}

    /// The options define or name the child.
    record Given(Edge edge) implements Choice {}

    private final Role role;
    private final Choice choice;
    private final Registry.Reading reading;
    private final Inherited inherited;
    private @Nullable Opened parent;
    private String parentFile = "";
    private Node.@Nullable Reference reference;
    private @Nullable Node storage;
    private @Nullable Header header;
    private boolean isParentRemote;
    private final List<HttpFile> sources = new ArrayList<>();
    private boolean asked;
    private final Map<String, Gate> opened = new LinkedHashMap<>();

    /// Creates an edge that is not open yet.
    ///
    /// @param inherited the defaults for the child's options
    ImpliedEdge(Role role, Choice choice, Registry.Reading reading, Inherited inherited) {
        this.role = role;
        this.choice = choice;
        this.reading = reading;
        this.inherited = inherited;
    }

    /// Returns whether the options specify the child. It is then open regardless of the image's
    /// header.
    public boolean isGiven() {
        return choice instanceof Given;
    }

    /// Returns whether the options leave it to the image to name the child.
    boolean isNamedByImage() {
        return choice instanceof Completed;
    }

    /// Returns the `file` edge of the child, looking through filters, or null if the child has
    /// another format.
    @Nullable
    Gate fileOf(Gate child, String format) {
        Opened owner = parent;
        if (owner == null) {
            return null;
        }
        Node node = node(child);
        while (node != null) {
            Gate file = node.children().get("file");
            if (file == null || Formats.isFormat(node.driver())) {
                return node.driver().equals(format) ? file : null;
            }
            node = owner.graph().target(file);
        }
        return null;
    }

    private Node node(Gate child) {
        // The gate of a given child may be a filter, which the graph does not know.
        return requireNonNull(
                choice instanceof Given(Edge edge)
                        ? edge.node()
                        : requireNonNull(parent).graph().target(child));
    }

    /// Returns the node below the open child's formats and filters.
    Node storage(Gate child) {
        Node node = node(child);
        for (Gate file; (file = node.children().get("file")) != null; ) {
            node = requireNonNull(requireNonNull(parent).graph().target(file));
        }
        return node;
    }

    /// Opens the child and returns its gate, or null if there is none. Valid only while the parent
    /// is being opened, and only once except for extents.
    ///
    /// @param name the file name in the image, or empty
    /// @param format the format that the image records, or empty
    /// @throws BlockException if the child cannot be opened; the message names parent and child
    public @Nullable Gate open(String name, String format) throws BlockException {
        asked = true;
        if (!name.isEmpty()) {
            reference = new Node.Reference(role.beside ? ImageName.relativeTo(parentFile, name) : name, format);
        }
        Gate child = switch (choice) {
            case Given(Edge edge) -> edge.gate();
            case Absent _ -> null;
            case Completed(Options with) -> name.isEmpty() ? null : open(name, format, with);
        };
        if (parent != null && child != null && !isParentRemote) {
            sources.addAll(
                    OriginRecord.validatedSources(parent.graph(), parent.graph().target(child)));
        }
        return child;
    }

    /// Opens the child of a qcow2 image, as [#open(String, String)] does.
    @Nullable
    Gate open(String name, String format, Header parentHeader) throws BlockException {
        header = parentHeader;
        return open(name, format);
    }

    private Gate open(String name, String format, Options with) throws BlockException {
        Opened owner = parent;
        if (owner == null || (!opened.isEmpty() && role != Role.EXTENT)) {
            throw new IllegalStateException("a child can be opened only once, while its parent is being opened");
        }
        try {
            String full = fullName(name);
            boolean backing = role == Role.BACKING;
            boolean isRead = backing && new OptionReader("the backing file", with).bool("read-only", true);
            reading.policy().check(Referrer.of(owner.graph(), storage, header), full, isRead);
            Plan plan = reading.implied(role, parentFile, full, format, with, inherited);
            Gate made = owner.connect(plan, new Access(backing || inherited.readOnly(), role.sharing()), backing);
            opened.put(role == Role.EXTENT ? role.key + "." + opened.size() : role.key, made);
            return made;
        } catch (BlockException e) {
            throw owner.withContext(
                    e,
                    "cannot open the %s '%s' of %s"
                            .formatted(role.title, name, parentFile.isEmpty() ? "the image" : parentFile));
        }
    }

    private String fullName(String name) throws BlockException {
        if (!role.beside || ImageName.isAbsolute(name)) {
            return name;
        }
        if (parentFile.isEmpty()) {
            throw new BlockException(
                    Kind.INVALID,
                    ("the name is relative, but the image is not a file in a directory; specify '%s' in the "
                                    + "options")
                            .formatted(role.key));
        }
        String path = ImageName.beside(parentFile, name);
        return role == Role.EXTENT ? ImageName.asSaved(path) : path;
    }

    /// Sets the owner of the children that are opened from now on.
    ///
    /// @param file the parent's file name, or empty
    void attach(Opened owner, String file, @Nullable Gate fileEdge) {
        parent = owner;
        storage = fileEdge == null ? null : owner.graph().target(fileEdge);
        isParentRemote = !OriginRecord.sources(owner.graph(), storage).isEmpty();
        parentFile = file;
    }

    /// Rejects options for a child that the opened image does not use.
    void checkUsed(String driver) throws BlockException {
        boolean unused = switch (choice) {
            case Given _ -> !asked;
            // `read-only` describes how a child would be opened if there were one.
            case Completed(Options with) ->
                opened.isEmpty() && !with.without("read-only").without(role.key).isEmpty();
            case Absent _ -> false;
        };
        if (unused) {
            throw new BlockException(
                    Kind.INVALID,
                    "cannot use the option '%s': the %s image %shas no %s. Omit the option"
                            .formatted(role.key, driver, parentFile.isEmpty() ? "" : parentFile + " ", role.title));
        }
    }

    /// Stores in the opened node how its image names the child.
    void noteReference(Node node) {
        if (reference != null) {
            node.setReference(role.key, reference);
        }
    }

    /// Lets the records follow an overlay that has been opened for writing.
    void noteOpened(Node node) {
        if (role == Role.BACKING
                && reference != null
                && !node.device().capabilities().readOnly()) {
            reading.policy().records().opened(requireNonNull(parent).graph(), node);
        }
    }

    /// Returns the files on web servers that a local parent depends on through this edge.
    List<HttpFile> sources() {
        return sources;
    }

    /// Returns the gates to the children that the image named, by role.
    Map<String, Gate> opened() {
        return opened;
    }
}
