package dev.lockstep.cluster.guest;

import java.io.IOException;
import java.io.StringReader;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import java.util.Set;
import java.util.TreeSet;
import java.util.stream.IntStream;
import javax.xml.parsers.DocumentBuilder;
import javax.xml.parsers.DocumentBuilderFactory;
import javax.xml.parsers.ParserConfigurationException;
import org.w3c.dom.Element;
import org.w3c.dom.NodeList;
import org.xml.sax.InputSource;
import org.xml.sax.SAXException;
import org.xml.sax.helpers.DefaultHandler;

/// Checks that a libvirt domain can run on any host, and finds its volumes.
///
/// @param warnings the parts of the domain that may not survive the loss of a host
record DomainXml(Definition definition, List<String> warnings) {
    /// Reads the output of `virsh dumpxml`.
    ///
    /// @param socket the NBD socket of the cluster
    /// @throws IOException if a writable disk is not a volume, or if there is no such disk
    static DomainXml parse(String xml, Path socket, int restartAfterSeconds) throws IOException {
        Element domain = root(xml);
        Set<String> volumes = new TreeSet<>();
        List<String> warnings = new ArrayList<>();
        for (Element disk : find(domain, "devices", "disk")) {
            String target = attribute(disk, "dev", "target");
            boolean isVolume = disk.getAttribute("type").equals("network")
                    && attribute(disk, "protocol", "source").equals("nbd")
                    && attribute(disk, "socket", "source", "host").equals(socket.toString());
            if (!find(disk, "readonly").isEmpty()) {
                if (!isVolume && !find(disk, "source").isEmpty()) {
                    warnings.add("the source of the read-only disk %s must exist on every host".formatted(target));
                }
            } else if (!isVolume) {
                throw new IOException("its writable disk %s is not a volume of the cluster. %s"
                        .formatted(target, attachAdvice(socket, target)));
            } else {
                volumes.add(attribute(disk, "name", "source"));
                if (find(disk, "source", "reconnect").isEmpty()) {
                    warnings.add(
                            "the disk %s fails when the service restarts; add <reconnect delay='60'/> to its <source>"
                                    .formatted(target));
                }
            }
        }
        if (volumes.isEmpty()) {
            throw new IOException("it has no writable disk, so it cannot be fenced. " + attachAdvice(socket, "vda"));
        }
        for (String path : List.of("os/nvram", "devices/tpm", "devices/filesystem", "devices/hostdev")) {
            if (!find(domain, path.split("/")).isEmpty()) {
                warnings.add("the state of <%s> stays on its host, and is not replicated"
                        .formatted(path.substring(path.indexOf('/') + 1)));
            }
        }
        // libvirt always prints the memory in KiB.
        String kibibytes = text(domain, "memory");
        if (!kibibytes.matches("[0-9]{1,15}")) {
            throw new IOException("its <memory> is not a number");
        }
        return new DomainXml(
                new Definition(
                        text(domain, "name"),
                        text(domain, "uuid"),
                        xml,
                        Long.parseLong(kibibytes) << 10,
                        volumes,
                        restartAfterSeconds),
                warnings);
    }

    private static String attachAdvice(Path socket, String target) {
        return ("Create a volume with `lockstep volume create NAME SIZE --from IMAGE`, and put this disk in the domain with"
                        + " `virsh edit`: <disk type='network' device='disk'><driver name='qemu' type='raw' cache='none'"
                        + " discard='unmap'/><source protocol='nbd' name='NAME'><host transport='unix' socket='%s'/>"
                        + "<reconnect delay='60'/></source><target dev='%s'/></disk>")
                .formatted(escape(socket.toString()), escape(target));
    }

    private static String escape(String text) {
        return text.replace("&", "&amp;").replace("<", "&lt;").replace("'", "&apos;");
    }

    private static Element root(String xml) throws IOException {
        try {
            DocumentBuilderFactory factory = DocumentBuilderFactory.newDefaultInstance();
            factory.setFeature("http://apache.org/xml/features/disallow-doctype-decl", true);
            DocumentBuilder builder = factory.newDocumentBuilder();
            builder.setErrorHandler(new DefaultHandler());
            return builder.parse(new InputSource(new StringReader(xml))).getDocumentElement();
        } catch (ParserConfigurationException | SAXException e) {
            throw new IOException("its XML is invalid: " + e.getMessage(), e);
        }
    }

    /// Returns the elements at a path below an element.
    private static List<Element> find(Element parent, String... path) {
        List<Element> found = List.of(parent);
        for (String tag : path) {
            found = found.stream().flatMap(each -> children(each, tag).stream()).toList();
        }
        return found;
    }

    private static List<Element> children(Element parent, String tag) {
        NodeList nodes = parent.getChildNodes();
        return IntStream.range(0, nodes.getLength())
                .mapToObj(nodes::item)
                .filter(node -> node instanceof Element && node.getNodeName().equals(tag))
                .map(Element.class::cast)
                .toList();
    }

    private static String attribute(Element parent, String name, String... path) {
        return find(parent, path).stream()
                .findFirst()
                .map(it -> it.getAttribute(name))
                .orElse("");
    }

    private static String text(Element parent, String tag) throws IOException {
        return find(parent, tag).stream()
                .findFirst()
                .orElseThrow(() -> new IOException("its XML has no <%s>".formatted(tag)))
                .getTextContent();
    }
}
