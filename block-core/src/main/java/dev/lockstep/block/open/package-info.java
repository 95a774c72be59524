/// Opens block nodes from a tree of options.
///
/// [Options] maps names to values ([Option]), some of which are subtrees. `json:{...}`,
/// `driver=raw,file.filename=d`, URIs and QMP commands are all parsed into this form. A node has
/// these keys:
///
/// | key | meaning |
/// |---|---|
/// | `driver` | the driver's name in the [Registry] |
/// | `node-name` | the node's name; generated if absent |
/// | `read-only`, `auto-read-only`, `force-share` | common to all drivers ([NodeOptions.Common]) |
/// | `discard`, `detect-zeroes`, `cache.*` | common to all drivers |
/// | `file` and other children | a node definition, or the name of an open node |
/// | others | the driver's own options |
///
/// The registry has an [Opener] for each driver and works in two phases. First every opener reads
/// its [NodeOptions], and missing, invalid or unknown options are reported. Nothing is open yet, so
/// a misspelt key locks no file and contacts no server. Then the nodes are opened from the bottom up
/// and added to the [dev.lockstep.block.graph.Graph], each connected to its children by an [Edge].
///
/// ```java
/// Registry registry = Registry.ofCore();                     // file, raw, null-co, ...
/// Options tree = Options.EMPTY.with("driver", "raw").with("file.driver", "file")
///         .with("file.filename", "disk.raw").with("offset", "1M");
/// try (Opened disk = registry.open(graph, tree, Inherited.NOTHING)) {
///     disk.root().device()...
/// }
/// ```
///
/// **Children named by an image.** An image may name its backing file and its data file, which are
/// known only in the second phase. Its opener therefore keeps an [ImpliedEdge] for each. The options
/// take precedence: they can replace the child, disable it, or add options for it. A relative backing
/// file name refers to the overlay's directory. Backing files are opened read-only. A chain with a
/// loop is rejected before a file is opened twice, and [ChainLimit] bounds its length.
///
/// **Probing.** A node with a `file` but no `driver` gets the format that its name or its first sector shows
/// ([FormatGuess]), and so does a backing file whose format the overlay does not
/// record. A writable image that is probed as raw is protected against writes that would change its
/// format, and is listed by [Opened#guessedRaw].
///
/// Other modules add their drivers with [Registry#with(String, Opener)].
@NullMarked
package dev.lockstep.block.open;

import org.jspecify.annotations.NullMarked;
