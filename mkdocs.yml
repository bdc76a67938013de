# The manual as a site: `make site`. scripts/site_hooks.py collects the pages, and takes the sidebar from docs/README.md.
site_name: Quorumkit
site_dir: build/site
strict: true
use_directory_urls: false
hooks: [scripts/site_hooks.py]

theme:
  name: readthedocs
  # The theme would load highlight.js from another host.
  highlightjs: false
  navigation_depth: 3
extra_css: [docs/site.css]

markdown_extensions:
  - toc: {permalink: true}

validation:
  omitted_files: warn
  absolute_links: warn
  unrecognized_links: warn
  anchors: warn
