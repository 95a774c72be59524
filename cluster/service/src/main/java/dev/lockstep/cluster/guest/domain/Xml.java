package dev.lockstep.cluster.guest.domain;

import java.io.IOException;
import java.io.StringReader;
import java.io.StringWriter;
import java.util.List;
import java.util.Optional;
import java.util.stream.IntStream;
import java.util.stream.Stream;
import javax.xml.parsers.DocumentBuilder;
import javax.xml.parsers.DocumentBuilderFactory;
import javax.xml.parsers.ParserConfigurationException;
import javax.xml.transform.OutputKeys;
import javax.xml.transform.Transformer;
import javax.xml.transform.TransformerException;
import javax.xml.transform.TransformerFactory;
import javax.xml.transform.dom.DOMSource;
import javax.xml.transform.stream.StreamResult;
import org.w3c.dom.Element;
import org.w3c.dom.NamedNodeMap;
import org.w3c.dom.NodeList;
import org.xml.sax.InputSource;
import org.xml.sax.SAXException;
import org.xml.sax.helpers.DefaultHandler;

/// An element of an XML document. A path is a list of tags with `/` between them. Not thread-safe.
public record Xml(Element element) {
    private static final String DEPTH_MAX = "500";

    /// Returns the root of a document, which must not have a document type.
    public static Xml parse(String text) throws IOException {
        try {
            DocumentBuilderFactory factory = DocumentBuilderFactory.newDefaultInstance();
            factory.setFeature("http://apache.org/xml/features/disallow-doctype-decl", true);
            factory.setAttribute("jdk.xml.maxElementDepth", DEPTH_MAX);
            DocumentBuilder builder = factory.newDocumentBuilder();
            builder.setErrorHandler(new DefaultHandler());
            return new Xml(
                    builder.parse(new InputSource(new StringReader(text))).getDocumentElement());
        } catch (ParserConfigurationException | SAXException e) {
            throw new IOException("its XML is invalid: " + e.getMessage(), e);
        }
    }

    public List<Xml> all(String path) {
        List<Xml> found = List.of(this);
        for (String tag : path.split("/", -1)) {
            found = found.stream()
                    .flatMap(it -> it.children().stream())
                    .filter(it -> it.tag().equals(tag))
                    .toList();
        }
        return found;
    }

    public List<Xml> children() {
        NodeList nodes = element.getChildNodes();
        return IntStream.range(0, nodes.getLength())
                .mapToObj(nodes::item)
                .filter(node -> node instanceof Element)
                .map(node -> new Xml((Element) node))
                .toList();
    }

    public String tag() {
        return element.getTagName();
    }

    /// Returns the tag and the type for a message, such as `<audio type='alsa'>`.
    String describe() {
        return get("type").isEmpty() ? "<%s>".formatted(tag()) : "<%s type='%s'>".formatted(tag(), get("type"));
    }

    /// Returns the values of the attributes, and the text if there are no children.
    Stream<String> values() {
        NamedNodeMap attributes = element.getAttributes();
        return Stream.concat(
                IntStream.range(0, attributes.getLength())
                        .mapToObj(it -> attributes.item(it).getNodeValue()),
                children().isEmpty() ? Stream.of(content().strip()) : Stream.empty());
    }

    public Optional<Xml> first(String path) {
        return all(path).stream().findFirst();
    }

    public boolean has(String path) {
        return first(path).isPresent();
    }

    /// Returns an attribute; empty if it is missing.
    public String get(String attribute) {
        return element.getAttribute(attribute);
    }

    /// Returns an attribute of the first element at a path; empty if either is missing.
    public String get(String path, String attribute) {
        return first(path).map(it -> it.get(attribute)).orElse("");
    }

    public String content() {
        return element.getTextContent();
    }

    /// Replaces all children with text.
    Xml setContent(String text) {
        element.setTextContent(text);
        return this;
    }

    public Xml set(String attribute, String value) {
        element.setAttribute(attribute, value);
        return this;
    }

    Xml unset(String... attributes) {
        List.of(attributes).forEach(element::removeAttribute);
        return this;
    }

    /// Returns the first child with a tag, which is added if there is none.
    public Xml child(String tag) {
        return first(tag)
                .orElseGet(() -> new Xml(
                        (Element) element.appendChild(element.getOwnerDocument().createElement(tag))));
    }

    /// Removes the elements at the paths.
    public Xml remove(String... paths) {
        List.of(paths).forEach(path -> all(path).forEach(Xml::detach));
        return this;
    }

    public void detach() {
        element.getParentNode().removeChild(element);
    }

    /// Returns this element as a document.
    public String text() {
        try {
            Transformer transformer = TransformerFactory.newDefaultInstance().newTransformer();
            transformer.setOutputProperty(OutputKeys.OMIT_XML_DECLARATION, "yes");
            StringWriter text = new StringWriter();
            transformer.transform(new DOMSource(element), new StreamResult(text));
            return text.toString();
        } catch (TransformerException e) {
            throw new IllegalStateException("cannot print a parsed document", e);
        }
    }
}
