package dev.lockstep.colo.junit;

import java.io.IOException;
import java.util.Optional;
import java.util.stream.Stream;
import org.junit.jupiter.api.extension.AfterEachCallback;
import org.junit.jupiter.api.extension.BeforeEachCallback;
import org.junit.jupiter.api.extension.ExtensionContext;
import org.junit.jupiter.api.extension.ExtensionContext.Namespace;
import org.junit.jupiter.api.extension.ParameterContext;
import org.junit.jupiter.api.extension.ParameterResolver;
import org.junit.platform.commons.support.AnnotationSupport;

/// Implements [WithPair].
final class PairExtension implements BeforeEachCallback, AfterEachCallback, ParameterResolver {
    private static final Namespace NAMESPACE = Namespace.create(PairExtension.class);

    @Override
    public void beforeEach(ExtensionContext context) throws IOException, InterruptedException {
        // The parents are the test's class and, for a nested test, the classes around it.
        WithPair settings = Stream.iterate(
                        Optional.of(context), Optional::isPresent, each -> each.flatMap(ExtensionContext::getParent))
                .flatMap(each ->
                        AnnotationSupport.findAnnotation(each.flatMap(ExtensionContext::getElement), WithPair.class)
                                .stream())
                .findFirst()
                .orElseThrow();
        TestPair pair = new TestPair(settings);
        context.getStore(NAMESPACE).put(TestPair.class, pair);
        pair.start();
    }

    @Override
    public void afterEach(ExtensionContext context) throws IOException {
        TestPair pair = context.getStore(NAMESPACE).remove(TestPair.class, TestPair.class);
        if (pair != null) {
            pair.finish();
        }
    }

    @Override
    public boolean supportsParameter(ParameterContext parameter, ExtensionContext context) {
        return parameter.getParameter().getType() == TestPair.class;
    }

    @Override
    public TestPair resolveParameter(ParameterContext parameter, ExtensionContext context) {
        TestPair pair = context.getStore(NAMESPACE).get(TestPair.class, TestPair.class);
        if (pair == null) {
            throw new IllegalStateException(
                    "a TestPair is available only during a test, not in a constructor or a @BeforeAll method");
        }
        return pair;
    }
}
