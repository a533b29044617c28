# Read by site.py, which adds the pages and the navigation.
site_name: rafter manual
strict: true
use_directory_urls: false
theme:
  name: readthedocs
  highlightjs: false  # it would come from another host
  navigation_depth: 2
extra_css: [site.css]
plugins:
  - search: {separator: '[\s\-.(]+'}  # so that `idle_seconds` finds `peer.idle_seconds`
markdown_extensions:
  - codehilite: {guess_lang: false}
  - toc: {permalink: true}
validation:
  links:
    absolute_links: warn
    anchors: warn
    unrecognized_links: warn
