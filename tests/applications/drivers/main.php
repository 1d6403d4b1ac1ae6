<?php
// Usage: main.php pdo|laravel. Each client is a process. See workload.py for the operations and the output.
require "Illuminate/Database/autoload.php";

function connect(string $driver)
{
    $url = parse_url(getenv("DATABASE_URL"));
    $options = getenv("UNPINNED") ? [PDO::ATTR_EMULATE_PREPARES => true] : [];
    if ($driver === "pdo") {
        $place = "pgsql:host=$url[host];port=$url[port];dbname=" . substr($url["path"], 1);
        return new PDO($place, $url["user"], urldecode($url["pass"]), $options);
    }
    $manager = new Illuminate\Database\Capsule\Manager();
    $manager->addConnection(["url" => getenv("DATABASE_URL"), "charset" => "utf8", "options" => $options]);
    return $manager->getConnection();
}

function ask($db, string $name, int $client, int $number): string
{
    $text = str_replace("{client}", "$client", getenv($name));
    if (!$db instanceof PDO) {
        return $db->selectOne($text, ["$number"])->answer;
    }
    $statement = $db->prepare($text);
    $statement->execute(["$number"]);
    return $statement->fetchColumn();
}

function work(string $driver, int $client, int $pause): void
{
    stream_set_blocking(STDIN, false);
    for ($number = 0, $db = null; fread(STDIN, 1) === "" && !feof(STDIN); $number++) {
        $answers = [];
        $problem = "";
        try {
            $db ??= connect($driver);
            if ($number % 3 < 2) {
                $answers[] = ask($db, $number % 3 ? "WRITE" : "READ", $client, $number);
            } else {
                $db->beginTransaction();
                $answers[] = ask($db, "WRITE", $client, $number);
                $answers[] = ask($db, "READ", $client, $number);
                $db->commit();
            }
        } catch (PDOException $error) {
            $problem = preg_replace('/\s+/', " ", $error->getMessage());
            $db instanceof Illuminate\Database\Connection && $db->disconnect();
            $db = $error = null;
        }
        echo implode("\t", [$client, $number, implode(" ", $answers), $problem]) . "\n";
        usleep($pause * 1000);
    }
}

foreach (explode(" ", getenv("PAUSES_MS")) as $client => $pause) {
    if (pcntl_fork() === 0) {
        work($argv[1], $client, (int) $pause);
        exit;
    }
}
while (pcntl_wait($status) > 0);
