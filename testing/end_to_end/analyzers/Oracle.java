import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.ByteOrder;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.text.Normalizer;
import java.util.ArrayList;
import java.util.Collection;
import java.util.Collections;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Random;
import java.util.TreeSet;
import java.util.regex.Pattern;
import org.apache.lucene.analysis.Analyzer;
import org.apache.lucene.analysis.core.SimpleAnalyzer;
import org.apache.lucene.analysis.core.WhitespaceAnalyzer;
import org.apache.lucene.analysis.custom.CustomAnalyzer;
import org.apache.lucene.analysis.phonetic.DaitchMokotoffSoundexFilterFactory;
import org.apache.lucene.analysis.standard.StandardAnalyzer;

/**
 * Records Lucene's tokens for the messages of gettext catalogs, and for their words as queries. The format is described in
 * crates/text_analysis/tests/lucene.rs. Usage: Oracle LOCALE_DIRECTORY OUTPUT_DIRECTORY SAMPLE_FILE SEED
 */
final class Oracle {
    private static final int DOCUMENTS_MAX = 4000;
    private static final int SAMPLE_WORDS = 40;
    private static final String MANY_SCRIPTS = "en_GB,de,fr,vi,el,ru,he,ar,hi,ta,th,km,my,ja,ko,zh_CN";
    private static final Pattern WORD = Pattern.compile("[\\p{L}\\p{M}\\p{N}'’]+");
    private static final Pattern ACCENT = Pattern.compile("[\\u0300-\\u036f]");
    /** Constructs that messages rarely have. */
    private static final List<String> UNUSUAL = List.of(
        "O'Neil's U.S.A. wi-fi-100-2 PowerShot500 XMLParser 1,000.5 a_b __ a:b 3a.4 -x- the",
        "ม้า ປາ ខ្មែរ 日本のカナ ｶﾞｷﾞ 한국어 צה\"ל ΣΟΦΟΣ İz Straße Æon ﬁ № ① © 👩‍💻👍🏽 🇩🇪🇫🇷 #️⃣",
        "<p class='a b'>caf&eacute; <b>bo</b>ld</p><!-- x --> 1 < 2 &#65;&#x42; <script>a<b</script>c<br/>d&nbsp;e",
        "Ask a.b+c@example.com, or see https://example.org:80/a/b?c=d#e and my-site.de/x (Auerbach, Jackson)");

    private final Map<String, List<String>> messagesByLocale = new HashMap<>();
    private final StringBuilder sample = new StringBuilder();
    private final Path catalogs;
    private final Path output;
    private final long seed;

    private Oracle(Path catalogs, Path output, long seed) {
        this.catalogs = catalogs;
        this.output = output;
        this.seed = seed;
    }

    public static void main(String[] arguments) throws Exception {
        var oracle = new Oracle(Path.of(arguments[0]), Path.of(arguments[1]), Long.parseLong(arguments[3]));
        for (var language : Analyzers.languages()) {
            oracle.record("lucene." + language.name(), language.analyzer(), language.locales(), true);
        }
        oracle.record("lucene.standard", new StandardAnalyzer(), MANY_SCRIPTS, false);
        oracle.record("lucene.simple", new SimpleAnalyzer(), MANY_SCRIPTS, false);
        oracle.record("lucene.whitespace", new WhitespaceAnalyzer(), MANY_SCRIPTS, false);
        oracle.recordChains();
        Files.writeString(Path.of(arguments[2]), oracle.sample);
    }

    private void recordChains() throws IOException {
        record("htmlStrip", Analyzers.chain("standard").addCharFilter("htmlStrip"), "en_GB");
        record("icuNormalize", Analyzers.chain("whitespace").addCharFilter("icuNormalizer2"), MANY_SCRIPTS);
        record("uaxUrlEmail", Analyzers.chain("uax29UrlEmail"), "en_GB");
        record("regexSplit", Analyzers.chain("pattern", "pattern", "\\W+|(?<=\\p{Lower})(?=\\p{Upper})"), "de");
        record("asciiFolding", filter("asciiFolding", "preserveOriginal", "true"), MANY_SCRIPTS);
        // icuFolding is missing, because Debian's ICU cannot read the folding table of Debian's Lucene.
        record("daitchMokotoffSoundex", Analyzers.chain("whitespace").addTokenFilter(DaitchMokotoffSoundexFilterFactory.class), "en_GB,de,pl,ro");
        record("edgeGram", filter("edgeNGram", "minGramSize", "3", "maxGramSize", "4", "preserveOriginal", "true"), "fr");
        record("shingle", filter("length", "min", "3", "max", "255").addTokenFilter("shingle", "maxShingleSize", "3"), "en_GB");
        record("wordDelimiterGraph", filter("wordDelimiterGraph"), MANY_SCRIPTS);
        String[] all = {"catenateWords", "1", "catenateNumbers", "1", "catenateAll", "1", "preserveOriginal", "1"};
        record("concatenate", filter("wordDelimiterGraph", all), "en_GB,de");
        // The language analyzers cover the other Snowball stemmers.
        for (String entry : "english:en_GB porter:en_GB estonian:et french:fr german:de italian:it portuguese:pt spanish:es".split(" ")) {
            String[] parts = entry.split(":");
            var chain = Analyzers.chain("standard").addTokenFilter("lowercase");
            chain.addTokenFilter("snowballPorter", "language", Analyzers.capitalize(parts[0]));
            record("snowball." + parts[0], chain.build(), parts[1], true);
        }
    }

    private static CustomAnalyzer.Builder filter(String name, String... options) throws IOException {
        return Analyzers.chain("whitespace").addTokenFilter(name, options);
    }

    private void record(String name, CustomAnalyzer.Builder chain, String locales) throws IOException {
        record(name, chain.build(), locales, false);
    }

    private void record(String name, Analyzer analyzer, String locales, boolean isLanguage) throws IOException {
        var all = new ArrayList<String>();
        for (String locale : locales.split(",")) {
            all.addAll(messages(locale));
        }
        List<String> documents = choose(all, DOCUMENTS_MAX);
        var queries = new TreeSet<String>();
        documents.forEach(text -> WORD.matcher(text).results().forEach(word -> queries.add(word.group())));
        var words = choose(queries.stream().filter(word -> word.length() < 16).toList(), SAMPLE_WORDS);
        for (String word : List.copyOf(queries)) {
            String bare = ACCENT.matcher(Normalizer.normalize(word, Normalizer.Form.NFD)).replaceAll("");
            queries.add(Normalizer.normalize(bare, Normalizer.Form.NFC));
        }
        Files.writeString(output.resolve(name), lines("document", analyzer, documents) + lines("query", analyzer, queries));
        // The sample must agree exactly, and some of these stemmers are more recent than Lucene's.
        if (!name.startsWith("snowball.")) {
            sample.append(lines(name, analyzer, isLanguage ? List.of(String.join(" ", words)) : UNUSUAL));
        }
    }

    private List<String> choose(List<String> texts, int count) {
        var shuffled = new ArrayList<>(texts);
        Collections.shuffle(shuffled, new Random(seed));
        return shuffled.subList(0, Math.min(count, shuffled.size()));
    }

    private static String lines(String label, Analyzer analyzer, Collection<String> texts) throws IOException {
        var lines = new StringBuilder();
        for (String text : texts) {
            lines.append(label).append('\t').append(text);
            for (var token : Analyzers.tokens(analyzer, text)) {
                lines.append("\t" + token.position() + " " + token.start() + "-" + token.end() + " " + token.term());
            }
            lines.append('\n');
        }
        return lines.toString();
    }

    private List<String> messages(String locale) throws IOException {
        if (!messagesByLocale.containsKey(locale)) {
            var messages = new TreeSet<String>();
            try (var files = Files.newDirectoryStream(catalogs.resolve(locale).resolve("LC_MESSAGES"), "*.mo")) {
                for (Path file : files) {
                    readCatalog(Files.readAllBytes(file), messages);
                }
            }
            messagesByLocale.put(locale, List.copyOf(messages));
        }
        return messagesByLocale.get(locale);
    }

    private static void readCatalog(byte[] bytes, Collection<String> messages) {
        var catalog = ByteBuffer.wrap(bytes).order(bytes[0] == (byte) 0xde ? ByteOrder.LITTLE_ENDIAN : ByteOrder.BIG_ENDIAN);
        // The first message is the catalog's header.
        for (int number = 1; number < catalog.getInt(8); number++) {
            int entry = catalog.getInt(16) + 8 * number;
            var text = new String(bytes, catalog.getInt(entry + 4), catalog.getInt(entry), StandardCharsets.UTF_8);
            if (text.indexOf(0xfffd) < 0) {
                messages.add(text.replace('\0', ' ').replace('\n', ' ').replace('\r', ' ').replace('\t', ' '));
            }
        }
    }
}
