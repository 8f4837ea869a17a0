// Applications with a database and files, in images that are made of their packages' files.

import Foundation
import Testing

@testable import Harness

/// Each image has `/database`, `/server`, `/upload NAME` and `/report`. A report is the number of uploads that the database knows,
/// and then the content of each of their files, which is its name.
enum RealApplication: CaseIterable {
    case wordpress, gitea

    private static let copyLibraries = """
        libraries() { ldd "$@" | grep -o '/[^ :]*' | while read -r library; do
            mkdir -p ".$(dirname "$library")"; [ -e ".$library" ] || cp -L "$library" ".$library"; done; }
        mkdir -p data
        """

    func image(_ mesh: Mesh) async throws -> String {
        let files = scripts.sorted { $0.key < $1.key }.map { ImageMaker.file($0.key, $0.value + "\n") }
        let more = ([Self.copyLibraries, packages] + files).joined(separator: "\n")
        try Skip.unlessInstalled("busybox", "curl", self == .gitea ? "gitea" : "/usr/share/wordpress")
        return try await ImageMaker(mesh: mesh).make(
            "app", ["sh", "bash", "busybox", "curl"] + programs, more: more)
    }

    private var programs: [String] {
        self == .gitea ? ["gitea", "git", "env", "cat", "basename", "dirname"] : ["php", "mariadbd"]
    }

    private var packages: String {
        switch self {
        case .wordpress:
            """
            cp -rL /usr/share/wordpress srv/ 2>/dev/null || true
            rm -rf srv/wordpress/wp-config.php srv/wordpress/wp-content
            for name in mysqlnd mysqli ctype; do cp /usr/lib/php/2*/$name.so usr/lib/; done
            cp /usr/lib/php/2*/opcache.so usr/lib/; libraries /usr/lib/php/2*/mysqlnd.so
            mkdir -p usr/share/mysql usr/share/zoneinfo; cp -r /usr/share/mysql/{english,charsets} usr/share/mysql/
            cp -L /usr/share/zoneinfo/UTC usr/share/zoneinfo/
            """
        case .gitea:
            """
            mkdir -p .\(Installed.postgres)/{bin,lib} usr/share/{postgresql,zoneinfo}
            cp \(Installed.postgres)/bin/{postgres,initdb} .\(Installed.postgres)/bin/
            libraries \(Installed.postgres)/bin/{postgres,initdb}
            cp \(Installed.postgres)/lib/{plpgsql,dict_snowball}.so .\(Installed.postgres)/lib/
            cp -rL /usr/share/postgresql/\(Installed.postgresVersion) usr/share/postgresql/
            """
        }
    }

    private var scripts: [String: String] { self == .gitea ? Self.giteaScripts : Self.wordpressScripts }

    private static let php =
        "php -n -d extension_dir=/usr/lib -d extension=mysqlnd -d extension=mysqli -d extension=ctype -d error_reporting=1"

    private static let wordpressScripts: [String: String] = [
        "database": """
        options="--no-defaults --datadir=/data/my --skip-grant-tables --innodb-log-file-size=4M"
        [ -d /data/my ] || { busybox mkdir /data/my; echo "create database site;" | mariadbd $options --bootstrap; }
        exec mariadbd $options --socket=/tmp/socket --skip-name-resolve
        """,
        "server": """
        until \(php) /srv/install.php; do busybox sleep 0.5; done
        exec \(php) -d zend_extension=opcache -d opcache.enable_cli=1 -S 0.0.0.0:8080 -t /srv/wordpress
        """,
        "upload": """
        curl -sf -m 5 -u admin:secret -H "Content-Disposition: attachment; filename=$1.txt" \\
            -H "Content-Type: text/plain" --data-binary "$1" "http://web:8080/?rest_route=/wp/v2/media" |
            busybox grep -q source_url
        """,
        "report": "exec \(php) /srv/report.php",
        "srv/wordpress/wp-config.php": """
        <?php
        foreach (["DB_NAME" => "site", "DB_USER" => "root", "DB_PASSWORD" => "", "DB_HOST" => "db",
            "WP_HOME" => "http://web:8080", "WP_SITEURL" => "http://web:8080", "WP_CONTENT_DIR" => "/data",
            "WP_ENVIRONMENT_TYPE" => "local", "WP_HTTP_BLOCK_EXTERNAL" => true, "DISABLE_WP_CRON" => true]
            as $name => $value) define($name, $value);
        $table_prefix = "wp_";
        require_once ABSPATH . "wp-settings.php";
        """,
        "srv/install.php": """
        <?php
        define("WP_INSTALLING", true);
        new mysqli("db", "root", "", "site");
        function wp_new_blog_notification() {}
        require "/srv/wordpress/wp-load.php";
        require ABSPATH . "wp-admin/includes/upgrade.php";
        if (is_blog_installed()) exit;
        wp_install("Site", "admin", "admin@example.org", false, "", "other");
        add_filter("random_password", fn() => "secret");
        WP_Application_Passwords::create_new_application_password(1, ["name" => "uploads"]);
        """,
        "srv/report.php": """
        <?php
        new mysqli("db", "root", "", "site");
        require "/srv/wordpress/wp-load.php";
        $posts = get_posts(["post_type" => "attachment", "numberposts" => -1]);
        echo count($posts), "\\n";
        foreach ($posts as $post) if ($file = get_attached_file($post->ID)) echo @file_get_contents($file), "\\n";
            else echo "unfinished\\n";
        """,
    ]

    private static let issue = "http://web:8080/api/v1/repos/admin1/site/issues"

    private static let giteaScripts: [String: String] = [
        "database": """
        export PATH=$PATH:\(Installed.postgres)/bin PGDATA=/data/pg
        [ -d $PGDATA ] || { initdb -N -U gitea -E UTF8 --wal-segsize=1; echo host all all all trust >>$PGDATA/pg_hba.conf; }
        exec postgres -h 0.0.0.0 -k /tmp
        """,
        "server": """
        export HOME=/data GITEA_WORK_DIR=/data USER=www-data
        [ -e /data/app.ini ] || busybox cp /srv/app.ini /data/
        post() { curl -sf -u admin1:secret123 -H "Content-Type: application/json" -d "$2" "$1"; }
        [ -e /data/installed ] || (
            until curl -sf http://127.0.0.1:8080/api/healthz; do busybox sleep 0.5; done
            gitea -c /data/app.ini admin user create --admin --username admin1 --password secret123 --email a@example.org
            post http://127.0.0.1:8080/api/v1/user/repos "{\\"name\\": \\"site\\"}"
            post http://127.0.0.1:8080/api/v1/repos/admin1/site/issues "{\\"title\\": \\"uploads\\"}" && echo >/data/installed
        ) &
        exec gitea -c /data/app.ini web
        """,
        "upload": """
        echo $1 >/tmp/$1.txt; trap "busybox rm /tmp/$1.txt" EXIT
        curl -sf -m 5 -u admin1:secret123 -F attachment=@/tmp/$1.txt -o /dev/null \(issue)/1/assets
        """,
        "report": """
        list=$(curl -sf -m 20 \(issue)/1/assets) || exit
        files=$(echo "$list" | busybox grep -o "http://web:8080/attachments/[0-9a-f-]*")
        echo $files | busybox wc -w
        [ -z "$files" ] || curl -s -m 60 $files
        """,
        "srv/app.ini": """
        RUN_USER = www-data
        [server]
        HTTP_PORT = 8080
        ROOT_URL = http://web:8080/
        DISABLE_SSH = true
        OFFLINE_MODE = true
        [database]
        DB_TYPE = postgres
        HOST = db:5432
        NAME = postgres
        USER = gitea
        DB_RETRIES = 200
        DB_RETRY_BACKOFF = 500ms
        [security]
        INSTALL_LOCK = true
        [indexer]
        ISSUE_INDEXER_TYPE = db
        [log]
        LEVEL = warn
        """,
    ]
}
