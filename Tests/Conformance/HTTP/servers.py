"""Debian's web servers, each serving the files of a directory with its default handling of paths.

Each function writes its config into `home`, and returns its command.
"""

from pathlib import Path

from trial import PYTHON

NGINX = """
daemon off;
master_process off;
pid nginx.pid;
events {{}}
http {{
    access_log off;
    log_not_found off;
    {temporary}
    server {{ listen {port}; root {site}; }}
}}
"""
FLASK = """
import logging, flask
logging.getLogger("werkzeug").setLevel(logging.CRITICAL)
app = flask.Flask("pages", static_folder="{site}", static_url_path="")
"""
TOMCAT = """
<Server port="-1"><Service name="Catalina">
  <Connector port="{port}"/>
  <Engine name="Catalina" defaultHost="server"><Host name="server"><Context path="" docBase="{site}"/></Host></Engine>
</Service></Server>
"""
TOMCAT_SERVLET = """
<web-app metadata-complete="true">
  <absolute-ordering/>
  <servlet>
    <servlet-name>default</servlet-name><servlet-class>org.apache.catalina.servlets.DefaultServlet</servlet-class>
  </servlet>
  <servlet-mapping><servlet-name>default</servlet-name><url-pattern>/</url-pattern></servlet-mapping>
  <welcome-file-list><welcome-file>index.html</welcome-file></welcome-file-list>
</web-app>
"""


def nginx(home: Path, site: Path, port: int | str) -> list[str]:
    temporary = " ".join(f"{kind}_temp_path {home};" for kind in ("client_body", "proxy", "fastcgi", "uwsgi", "scgi"))
    # Under mesh the program may not change a directory's owner, so the user has to be the present owner.
    (home / "nginx.conf").write_text("user root;" + NGINX.format(temporary=temporary, port=port, site=site))
    return ["nginx", "-e", "stderr", "-p", str(home), "-c", "nginx.conf"]


def nginx_h2(home: Path, site: Path, port: int) -> list[str]:
    return nginx(home, site, f"{port} http2")


def flask(home: Path, site: Path, port: int) -> list[str]:
    (home / "pages.py").write_text(FLASK.format(site=site))
    return [PYTHON, "-m", "flask", "--app", str(home / "pages.py"), "run", "--host=0.0.0.0", f"--port={port}"]


def gunicorn(home: Path, site: Path, port: int) -> list[str]:
    (home / "pages.py").write_text(FLASK.format(site=site))
    return ["gunicorn", f"--chdir={home}", f"--bind=0.0.0.0:{port}", "--threads=2", "--log-level=error", "pages:app"]


def tomcat(home: Path, site: Path, port: int) -> list[str]:
    (home / "conf").mkdir()
    (home / "conf/server.xml").write_text(TOMCAT.format(port=port, site=site))
    (home / "conf/web.xml").write_text(TOMCAT_SERVLET)
    options = "-XX:TieredStopAtLevel=1 -XX:+UseSerialGC -XX:-UsePerfData -Xmx128m"
    variables = ["LANG=C.UTF-8", f"CATALINA_BASE={home}", f"CATALINA_TMPDIR={home}", f"CATALINA_OPTS={options}"]
    return ["env", *variables, "/usr/share/tomcat10/bin/catalina.sh", "run"]


def express(home: Path, site: Path, port: int) -> list[str]:
    (home / "pages.js").write_text(f"const e = require('express'); e().use(e.static('{site}')).listen({port});")
    return ["env", "NODE_PATH=/usr/share/nodejs", "node", str(home / "pages.js")]


SERVERS = {server.__name__: server for server in (nginx, nginx_h2, flask, gunicorn, tomcat, express)}
